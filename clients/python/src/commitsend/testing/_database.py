"""A test outbox's store in PostgreSQL or MySQL."""

import json
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from .. import _mysql, _sql
from .._drivers.bridge import Bridge
from .._envelope import to_text
from .._errors import OWNER, TransactionAbortedError
from .._inbox import detecting_abort
from .._message import Row
from .._sql import Query, Rows
from ..consumer._log import log
from ..consumer._received import EPOCH
from ._message import EnqueuedMessage, to_messages
from ._objects import keeping_objects
from ._store import Stored, Timer
from ._transaction import handler_tx

_MICROSECOND = timedelta(microseconds=1)
_EMPTIED = (
    "message",
    "timer",
    "dedup",
    "prepared",
    "inbox",
    "inbox_dead",
    "inbox_deferred",
    "inbox_final",
    "inbox_started",
)


# Times travel as microseconds, because drivers and frameworks disagree about time zones. Each
# statement returns rows, which psycopg's driver expects.
class _Postgres:
    table = "{schema}."
    seq = "seq"
    fields = """id::text, topic, key, payload, coalesce(content_type, 'application/json'),
                headers::text"""
    now = "clock_timestamp()"
    micros = "(extract(epoch from {}) * 1000000)::bigint"
    named = "name = convert_from(decode(cast({} as text), 'hex'), 'UTF8')"
    interval = "interval '{} microseconds'"
    window_end = "until"
    returning = " returning 1"


class _MySQL(_Postgres):
    table = "outbox_"
    seq = "n"
    fields = "id, topic, message_key, payload, content_type, headers"
    now = "utc_timestamp(6)"
    micros = "timestampdiff(microsecond, '1970-01-01', {})"
    named = "name = unhex({})"
    interval = "interval {} microsecond"
    window_end = "window_end"
    returning = ""


class DatabaseStore:
    def __init__(
        self, connection: object, is_async: bool, schema: str, session_options: Mapping[str, Any]
    ) -> None:
        self._db = Bridge(connection, is_async)
        self._new_tx = partial(handler_tx, connection, is_async, session_options)
        self._keeping_objects = partial(keeping_objects, connection, is_async)
        self._schema = schema
        self._sql = _Postgres

    @asynccontextmanager
    async def session(self) -> AsyncIterator[None]:
        async with self._db.transaction():
            self._sql = _MySQL if await self._db.is_mysql() else _Postgres
            yield

    async def now(self) -> datetime:
        return _time((await self._fetch(f"select {self._micros(self._sql.now)}"))[0][0])

    async def start(self) -> int:
        sql = self._sql
        if await self._has_destination():
            log.warning(
                "this store has a destination, so a relay delivers each message that a test "
                "commits. Hint: roll each test back, or use a database for tests alone"
            )
        rows = await self._fetch(f"select coalesce(max({sql.seq}), 0) from {sql.table}message")
        return int(rows[0][0])

    async def messages(self, after: int) -> list[Stored]:
        sql, times = self._sql, self._micros("created_at", "deliver_after", "expires_at")
        rows = await self._fetch(
            f"select {sql.seq}, {times}, {sql.fields} from {sql.table}message "
            f"where {sql.seq} > {after} order by {sql.seq}"
        )
        return [Stored(row[0], _time(row[1]), self._message(row[4:], *row[2:4])) for row in rows]

    async def due_timers(self) -> list[Timer]:
        return await self._timers(f"cron is null and fire_at <= {self._sql.now}")

    async def timer(self, name: str) -> Timer | None:
        return next(iter(await self._timers(self._sql.named, name.encode().hex())), None)

    async def fire(self, timer: Timer, message: EnqueuedMessage) -> None:
        sql = self._sql
        if not timer.recurs:
            delete = f"delete from {sql.table}timer where {sql.named}{sql.returning}"
            await self._fetch(delete, timer.name.encode().hex())
        headers = json.dumps(message.headers, ensure_ascii=False)
        fields = (message.topic, message.payload, message.content_type, message.key, headers)
        if sql is _MySQL:
            query = _mysql.call("enqueue_bytes", *fields, None, None, message.id.bytes)
        else:
            row = Row(*fields, None, None, None, None, str(message.id))
            query = _sql.enqueue([row], self._schema, allow_autocommit=True)
        await self._db.fetch(query)

    async def shift(self, duration: timedelta) -> None:
        sql, by = self._sql, self._sql.interval.format(duration // _MICROSECOND)
        for table, columns in (("timer", ["fire_at", "since"]), ("dedup", [sql.window_end])):
            changes = ", ".join(f"{column} = {column} - {by}" for column in columns)
            await self._fetch(f"update {sql.table}{table} set {changes}{sql.returning}")

    async def reset(self) -> None:
        sql = self._sql
        if await self._has_destination():
            raise RuntimeError(
                "reset rejects a store that has destinations, because it would delete unsent "
                "messages. Hint: use a database for tests alone"
            )
        for table in _EMPTIED:
            await self._fetch(f"delete from {sql.table}{table}{sql.returning}")

    def draining(self) -> AbstractAsyncContextManager[object]:
        return self._keeping_objects()

    @asynccontextmanager
    async def attempt(self) -> AsyncIterator[object]:
        async with self.session():
            is_postgres = self._sql is _Postgres
            role = await self._fetch("select current_setting('role')") if is_postgres else None
            async with self._new_tx() as tx:
                yield tx
            # A handler's SET LOCAL ROLE would outlast the savepoint.
            if role is not None:
                with detecting_abort():
                    await self._fetch("select set_config('role', cast({} as text), true)", *role[0])
            return
        raise TransactionAbortedError  # The block swallowed `psycopg.Rollback`.

    async def _has_destination(self) -> bool:
        return bool(await self._fetch(f"select 1 from {self._sql.table}destination limit 1"))

    async def _timers(self, condition: str, *params: object) -> list[Timer]:
        sql = self._sql
        rows = await self._fetch(
            f"select name, {self._micros('fire_at')}, cron, {sql.fields} from {sql.table}timer "
            f"where {condition} order by fire_at, name",
            *params,
        )
        return [
            Timer(to_text(name) or "", _time(fire_at), cron is not None, self._message(fields))
            for name, fire_at, cron, *fields in rows
        ]

    def _message(
        self, fields: Sequence[Any], deliver_after: int | None = None, expires_at: int | None = None
    ) -> EnqueuedMessage:
        [message] = to_messages(self._sql is _MySQL, [(*fields, None, None)])
        return replace(
            message,
            deliver_after=None if deliver_after is None else _time(deliver_after),
            expires_at=None if expires_at is None else _time(expires_at),
        )

    def _micros(self, *times: str) -> str:
        return ", ".join(map(self._sql.micros.format, times))

    async def _fetch(self, template: str, *params: object) -> Rows:
        return await self._db.fetch(Query(template, params, self._schema, OWNER))


def _time(microseconds: int) -> datetime:
    return EPOCH + int(microseconds) * _MICROSECOND

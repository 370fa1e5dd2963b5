"""The calls for timers, enqueue once and erasure, independent of any driver."""

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, fields, replace
from datetime import datetime, timedelta
from typing import TypedDict
from uuid import UUID

from . import _fake, _mysql
from ._drivers import Driver, async_driver, no_transaction, sync_driver
from ._envelope import require_uuid
from ._message import Key, Message, key_text, require_text, to_row, to_seconds, to_time
from ._sql import Query, Rows

_SET_TIMER = """
select {schema}.set_timer_bytes(
    cast({} as text), cast({} as text), cast({} as bytea), cast({} as text),
    cast({} as text)::timestamptz, make_interval(secs => cast({} as float8)),
    cast({} as text), cast({} as text), make_interval(secs => cast({} as float8)),
    cast({} as text), cast({} as text)::jsonb, cast({} as text)::uuid)::text
"""
_CANCEL_TIMER = "select {schema}.cancel_timer(cast({} as text))::integer"
_ENQUEUE_ONCE = """
select {schema}.enqueue_once_bytes(
    cast({} as text), make_interval(secs => cast({} as float8)),
    cast({} as text), cast({} as bytea), cast({} as text), cast({} as text),
    cast({} as text)::jsonb,
    coalesce(cast({} as text)::timestamptz,
             clock_timestamp() + make_interval(secs => cast({} as float8))),
    coalesce(cast({} as text)::timestamptz,
             clock_timestamp() + make_interval(secs => cast({} as float8))),
    cast({} as text)::uuid)::text
"""
_ERASE = "select {schema}.erase(cast({} as text)::jsonb, cast({} as boolean))::text"


class TimerOptions(TypedDict, total=False):
    """The keyword arguments of `set_timer`."""

    at: datetime | None
    after: timedelta | None
    cron: str | None
    time_zone: str | None
    max_wait: timedelta | None
    type: str | None
    key: Key | None
    headers: Mapping[str, str] | None
    id: UUID | str | None
    content_type: str | None
    tombstone: bool


class Subjects(TypedDict, total=False):
    """The keyword arguments of `erase` that select messages."""

    keys: Iterable[Key]
    headers: Mapping[str, Iterable[str]]
    ids: Iterable[UUID | str]
    topics: Iterable[str]


@dataclass(frozen=True, kw_only=True)
class Erased:
    """What `erase` has removed, or would remove.

    Attributes:
        messages: Messages, including those that are kept past the retention.
        unsent: Of those, the messages that a destination had not been sent. They are discarded.
        timers: Timers.
        prepared: Prepared messages.
        edits: Edited copies.
        dead_letters: Consumers' dead letters and deferred messages.
    """

    messages: int = 0
    unsent: int = 0
    timers: int = 0
    prepared: int = 0
    edits: int = 0
    dead_letters: int = 0


@dataclass(frozen=True)
class Call[T]:
    """A function and its MySQL procedure, which return one value."""

    name: str
    template: str
    params: tuple[object, ...]
    mysql_arguments: Callable[[Driver], tuple[object, ...]]
    parse: Callable[[str], T]
    on_fake: Callable[[_fake.Fake], T]
    role: str = "outbox_writer"
    is_ordered: bool = False

    def run(self, tx: object, schema: str, allow_autocommit: bool) -> T:
        query = self._query(schema, allow_autocommit)
        if _fake.active is not None:
            return self.on_fake(_fake.active)
        driver = sync_driver(tx)
        if not allow_autocommit and driver.autocommits():
            raise no_transaction(self.name)
        if driver.mysql:
            query = _mysql.call(self.name, *self.mysql_arguments(driver), role=self.role)
            query = replace(query, is_ordered=self.is_ordered)
        return self._result(driver.fetch(query))

    async def run_async(self, tx: object, schema: str, allow_autocommit: bool) -> T:
        query = self._query(schema, allow_autocommit)
        if _fake.active is not None:
            return self.on_fake(_fake.active)
        driver = async_driver(tx)
        if not allow_autocommit and await driver.autocommits():
            raise no_transaction(self.name)
        return self._result(await driver.fetch(query))

    def _query(self, schema: str, allow_autocommit: bool) -> Query:
        guard = None if allow_autocommit else self.name
        return Query(self.template, self.params, schema, self.role, guard, self.is_ordered)

    def _result(self, rows: Rows) -> T:
        value = rows[0][0]
        return self.parse(value.decode() if isinstance(value, bytes) else str(value))


def set_timer(
    name: str,
    topic: str,
    payload: object,
    *,
    at: datetime | None = None,
    after: timedelta | None = None,
    cron: str | None = None,
    time_zone: str | None = None,
    max_wait: timedelta | None = None,
    type: str | None = None,
    key: Key | None = None,
    headers: Mapping[str, str] | None = None,
    id: UUID | str | None = None,
    content_type: str | None = None,
    tombstone: bool = False,
) -> Call[UUID]:
    if sum(each is not None for each in (at, after, cron)) != 1:
        raise ValueError("a timer needs exactly one of at, after and cron")
    row = to_row(
        Message(
            topic,
            payload,
            type=type,
            key=key,
            headers=headers,
            id=id,
            content_type=content_type,
            tombstone=tombstone,
        )
    )
    common = (
        require_text("name", name),
        row.topic,
        row.payload,
        row.content_type,
        to_time("at", at),
        to_seconds("after", after),
        None if cron is None else require_text("cron", cron),
        None if time_zone is None else require_text("time_zone", time_zone),
        to_seconds("max_wait", max_wait),
        row.key,
    )
    on_mysql = (*common, _mysql.headers_of(row), _mysql.id_of(row).bytes)
    params = (*common, row.headers, row.id)

    def on_fake(fake: _fake.Fake) -> UUID:
        schedule = None if cron is None else (cron, time_zone or "UTC")
        return fake.set_timer(name, row, at or after, schedule, max_wait)

    return Call("set_timer", _SET_TIMER, params, lambda _: on_mysql, UUID, on_fake)


def cancel_timer(name: str) -> Call[bool]:
    params = (require_text("name", name),)
    return Call(
        "cancel_timer",
        _CANCEL_TIMER,
        params,
        lambda _: params,
        lambda text: text == "1",
        lambda fake: fake.cancel_timer(name),
    )


def enqueue_once(message: Message, dedup_key: Key, dedup_window: timedelta) -> Call[UUID]:
    if dedup_key is None or dedup_window is None:
        raise TypeError("dedup_key and dedup_window must not be None")
    dedup = (key_text("dedup_key", dedup_key), to_seconds("dedup_window", dedup_window))
    row = to_row(message)

    def on_mysql(driver: Driver) -> tuple[object, ...]:
        return *dedup, *_mysql.arguments(driver, row, _mysql.id_of(row))

    def on_fake(fake: _fake.Fake) -> UUID:
        return fake.enqueue_once(row, dedup[0], dedup_window)

    params, has_key = (*dedup, *row), row.key is not None
    return Call("enqueue_once", _ENQUEUE_ONCE, params, on_mysql, UUID, on_fake, is_ordered=has_key)


def erase(
    dry_run: bool,
    *,
    keys: Iterable[Key] = (),
    headers: Mapping[str, Iterable[str]] | None = None,
    ids: Iterable[UUID | str] = (),
    topics: Iterable[str] = (),
) -> Call[Erased]:
    if not isinstance(dry_run, bool):
        raise TypeError(f"dry_run must be a bool, not {type(dry_run).__name__}")
    if not isinstance(headers, Mapping | None):
        raise TypeError(f"headers must be a mapping, not {type(headers).__name__}")
    subjects = {
        "keys": _each("keys", keys, key_text),
        "headers": {
            require_text("a header name", name): _each(f"header {name!r}", values, require_text)
            for name, values in (headers or {}).items()
        },
        "ids": [str(id) for id in _each("ids", ids, require_uuid)],
        "topics": _each("topics", topics, require_text),
    }
    params = (json.dumps(subjects, ensure_ascii=False), dry_run)

    def on_fake(fake: _fake.Fake) -> Erased:
        return Erased(**fake.erase(subjects, dry_run))

    return Call("erase", _ERASE, params, lambda _: params, _erased, on_fake, "outbox_operator")


def _each[T](name: str, values: object, convert: Callable[[str, object], T]) -> list[T]:
    # The characters of a string would each select another subject.
    if isinstance(values, str | bytes | bytearray | memoryview) or not isinstance(values, Iterable):
        raise TypeError(f"{name} must be a list, not {type(values).__name__}")
    return [convert(f"an element of {name}", value) for value in values]


def _erased(text: str) -> Erased:
    counts = json.loads(text)
    return Erased(**{field.name: counts.get(field.name, 0) for field in fields(Erased)})

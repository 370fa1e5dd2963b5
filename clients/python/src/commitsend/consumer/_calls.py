"""The calls of the inbox's functions (consumer/README.md), for either database."""

import json
from dataclasses import dataclass
from datetime import timedelta
from functools import cache

from .. import _mysql
from .._envelope import TOMBSTONE
from .._errors import mysql_number, sqlstate
from .._sql import Query
from ._job import Deferral, Job, envelope
from ._received import EPOCH
from ._settings import Settings

_TYPES = {
    "inbox_check": "text",
    "inbox_identify": "text uuid bigint",
    "inbox_start": "text text uuid boolean",
    "inbox_claim": "text text integer boolean bigint",
    "inbox_defer": "text text text integer bigint bytea bytea text jsonb bytea bigint integer "
    "text bigint text integer integer boolean",
    "inbox_requeue": "text text text integer bigint bytea bytea text jsonb bytea bigint integer "
    "text bigint text integer boolean boolean",
    "inbox_due": "text",
    "inbox_fetch": "text uuid text integer",
    "inbox_heartbeat": "text text text bigint",
    "report_consumer": "text timestamptz bigint text",
    "prune_inbox": "text interval integer",
}
# These types travel as text or as a float, which every driver binds the same way.
_PLACEHOLDERS = {
    "uuid": "cast({} as text)::uuid",
    "jsonb": "cast({} as text)::jsonb",
    "timestamptz": "cast({} as text)::timestamptz",
    "interval": "make_interval(secs => cast({} as float8))",
}
_ENDED = "the handler ended its transaction"
# Replaces `inbox_verify` on PostgreSQL, where the handler may have set a role that cannot call it.
VERIFY = (
    "select (case pg_catalog.pg_current_xact_id_if_assigned()::text when cast({} as text) "
    f"then '1' else '{_ENDED}' end)::int"
)
# Statements that PostgreSQL runs in place of a function.
_STATEMENTS = {
    "inbox_verify": VERIFY,
    "isolation": "select current_setting('transaction_isolation')",
    "read_committed": "set transaction isolation level read committed",
}
_INVALID_TEXT = "22P02"
_MYSQL_SIGNAL = 1644
_TOPIC_MAX = 255  # The topic is part of an index entry, whose size is limited.
_ERROR_BYTES = 3900  # MySQL adds a prefix, and cuts at 4,096 bytes even inside a character.
_INTEGER_MAX = 2**31 - 1


@dataclass(slots=True)
class Call:
    function: str
    arguments: tuple[object, ...]

    @property
    def commits_on_mysql(self) -> bool:
        """Whether the procedure runs its own transaction."""
        return self.function == "inbox_fetch"

    def query(self, schema: str, mysql: bool = False) -> Query:
        if not mysql:
            return Query(_template(self.function), self.arguments, schema)
        rates = (None, None) if self.function == "report_consumer" else ()
        return _mysql.call(self.function, *self.arguments, *rates)


@cache
def _template(function: str) -> str:
    if function in _STATEMENTS:
        return _STATEMENTS[function]
    types = _TYPES[function].split()
    places = ", ".join(_PLACEHOLDERS.get(name, f"cast({{}} as {name})") for name in types)
    return f"select * from {{schema}}.{function}({places})"


def call(function: str, *arguments: object) -> Call:
    return Call(function, arguments)


def ended_transaction(error: BaseException) -> bool:
    """Returns whether `inbox_verify` raised `error` because the transaction had ended."""
    if sqlstate(error) == _INVALID_TEXT:  # A deferred trigger can fail the commit with it too.
        return _ENDED in str(error)
    return mysql_number(error) == _MYSQL_SIGNAL


def defer(settings: Settings, job: Job, deferral: Deferral, encoding: str, has_queue: bool) -> Call:
    """Returns the call that stores a job, with text that a database in `encoding` can store."""

    def clean(text: str) -> str:
        return text.replace("\0", "\ufffd").encode(encoding, "replace").decode()

    message = job.message
    headers = {clean(name): clean(value) for name, value in message.headers.items()}
    if message.tombstone:
        headers[TOMBSTONE] = "true"
    # `inbox_identify` compares this time with the record's timestamp.
    created_ms = max((message.time - EPOCH) // timedelta(milliseconds=1), job.position_time or 0)
    return call(
        "inbox_requeue" if has_queue else "inbox_defer",
        settings.consumer,
        job.reference,
        clean(message.topic[:_TOPIC_MAX]),
        job.partition,
        job.offset,
        message.key,
        message.payload,
        message.content_type and clean(message.content_type),
        json.dumps(headers),
        envelope(message),
        created_ms,
        job.attempts,
        deferral.error and clean(deferral.error).encode()[:_ERROR_BYTES].decode(errors="ignore"),
        None if deferral.retry is None else int(deferral.retry * 1000),
        deferral.ticket,
        min(settings.max_attempts, _INTEGER_MAX),
        deferral.uses_attempt if has_queue else settings.max_pending,
        settings.block_key,
    )

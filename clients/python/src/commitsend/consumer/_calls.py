"""The calls of the inbox's functions (consumer/README.md), for either database."""

import json
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import cache, partial

from .. import _mysql
from .._envelope import TOMBSTONE, to_text
from .._errors import mysql_number, sqlstate
from .._sql import Query, Rows
from ._errors import ConsumerError
from ._job import Deferral, Job, deferred_job, envelope
from ._received import EPOCH
from ._report import event_type
from ._settings import Settings
from ._state import State
from ._trace import storable

_TYPES = {
    "inbox_check": "text",
    "inbox_identify": "text uuid bigint",
    "inbox_start": "text text uuid boolean",
    "inbox_claim": "text text integer boolean bigint",
    "inbox_record": "text text uuid integer boolean",
    "inbox_claim_recorded": "text text integer bigint",
    "inbox_peek": "text text integer boolean",
    "inbox_draining": "text text",
    "inbox_defer": "text text text integer bigint bytea bytea text jsonb bytea bigint integer "
    "text bigint text integer integer boolean",
    "inbox_requeue": "text text text integer bigint bytea bytea text jsonb bytea bigint integer "
    "text bigint text integer boolean boolean",
    "inbox_due": "text",
    "inbox_fetch": "text uuid text integer",
    "inbox_heartbeat": "text text text bigint",
    "inbox_fetch_lanes": "text uuid text integer integer",
    "inbox_run_heartbeat": "text text uuid text bigint bigint",
    "inbox_run_report": "text uuid text",
    "inbox_record_failure": "text uuid text text",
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
    "notify": "select 1 from pg_catalog.pg_notify(cast({} as text), cast({} as text))",
    "isolation": "select current_setting('transaction_isolation')",
}
_INVALID_TEXT = "22P02"
_MYSQL_SIGNAL = 1644
_TOPIC_MAX = 255  # The topic is part of an index entry, whose size is limited.
_ERROR_BYTES = 3900  # MySQL adds a prefix, and cuts at 4,096 bytes even inside a character.
_INTEGER_MAX = 2**31 - 1
# From this size on, MySQL claims a batch faster with `inbox_claim_recorded`, even without records.
_MYSQL_SET_MIN = 4
# The most requeues in one transaction, which keeps their lane locked.
_REQUEUES_MAX = 64

FETCHES = ("inbox_fetch", "inbox_fetch_lanes")
CLAIMS = ("inbox_claim", "inbox_claim_recorded")
# A call with one of these names sets that isolation level for its transaction.
LEVELS = ("read committed", "repeatable read", "serializable")


@dataclass(slots=True)
class Call:
    function: str
    arguments: tuple[object, ...]

    @property
    def commits_on_mysql(self) -> bool:
        """Whether the procedure runs its own transaction."""
        return self.function in FETCHES

    def query(self, schema: str, mysql: bool = False) -> Query:
        if self.function in LEVELS:
            return Query(f"set transaction isolation level {self.function}")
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


def text_of(rows: Rows) -> str:
    """Returns the result of a call that has one value."""
    return to_text(rows[0][0]) or ""


class Calls:
    """Builds a run's calls and reads their results. No other part knows of older schemas."""

    def __init__(self, settings: Settings, state: State) -> None:
        self._settings = settings
        self._state = state
        self._consumer = settings.consumer
        self._timeout_ms = max(int(settings.handler_timeout * 1000), 1)

    async def inspect(self, may_call: Callable[[Call], Awaitable[bool]]) -> None:
        """Learns which of the newer functions the schema has."""
        state, no_rows = self._state, (self._consumer, self._state.run, "", 0)
        state.has_queue = await may_call(call("inbox_fetch", *no_rows))
        state.has_runs = state.has_queue and await may_call(call("inbox_fetch_lanes", *no_rows, 1))

    def report_older_schema(self) -> None:
        """Warns about what `inspect` has missed, or raises if the consumer needs it."""
        settings, state = self._settings, self._state
        if state.has_runs:
            return
        missing, effect = "inbox_fetch", "many failing keys can stall the others"
        if state.has_queue:
            missing, effect = "inbox_fetch_lanes", "a restart can count against a running message"
        problem = f"{missing} is missing from the schema, or this login may not call it"
        hint = "Hint: run outbox migrate, then restart the consumer"
        if not settings.transactional or not (state.has_queue or settings.has_broker):
            raise ConsumerError(f'consumer "{settings.consumer}" stopped: {problem}. {hint}')
        state.warn(f"{problem}, so {effect}. {hint}")

    @property
    def needs_read_committed(self) -> bool:
        """Whether a fetch at a higher level would conflict with the relay and the handlers."""
        return self._state.has_queue and not self._state.mysql

    @property
    def is_notified(self) -> bool:
        """Whether a relay sends a notification after it has appended to the queue."""
        return self._state.has_runs and not self._state.mysql

    def fetched_jobs(self, rows: Rows) -> list[Job]:
        jobs = [deferred_job(row) for row in rows]
        if not self._state.has_queue:
            for job in jobs:
                job.limit = 1
        return jobs

    def suggests_more(self, count: int, max_rows: int) -> bool:
        """Returns whether a fetch with so many new jobs is worth repeating at once."""
        return self._state.has_queue and count * 4 >= max_rows

    def fetch(self, held: Iterable[str] = (), max_rows: int = 0, lane_rows: int = 1) -> Call | None:
        """Without arguments, the call ends every lease of this process. None has nothing to do."""
        if not self._state.has_queue:
            return call("inbox_due", self._consumer) if max_rows else None
        arguments = self._consumer, self._state.run, "".join(held), max_rows
        if not self._state.has_runs:
            return call("inbox_fetch", *arguments)
        return call("inbox_fetch_lanes", *arguments, lane_rows)

    def heartbeat(self, event: str, lost: int) -> Call:
        process = self._consumer, self._settings.instance
        if not self._state.has_runs:
            return call("inbox_heartbeat", *process, event, lost)
        interval_ms = min(max(int(self._settings.report_interval * 1000), 1), _INTEGER_MAX)
        return call("inbox_run_heartbeat", *process, self._state.run, event, lost, interval_ms)

    @property
    def records_stopping(self) -> bool:
        """Whether the heartbeat has an event for the start of a shutdown."""
        return self._state.has_runs

    def report(self, to_json: Callable[[], str]) -> list[Call]:
        """Returns the call that stores a report beside a heartbeat, if there is one."""
        if not self._state.has_runs:
            return []
        return [call("inbox_run_report", self._consumer, self._state.run, to_json())]

    def record(self, jobs: list[Job]) -> Call:
        arguments = self._consumer, _references(jobs), self._state.run
        if not self._state.has_runs:
            return call("inbox_start", *arguments, jobs[0].alone)
        return call("inbox_record", *arguments, jobs[0].suspect_limit, jobs[0].alone)

    def suspect_limits(self, rows: Rows) -> list[int]:
        """Reads the result of `record`: a limit for each job, or nothing if none is a suspect."""
        limits = text_of(rows) if self._state.has_runs else ""
        return [int(limit) for limit in limits.split(",")] if limits else []

    def claim(self, jobs: list[Job], recorded: bool) -> Call:
        state, arguments = self._state, (self._consumer, _references(jobs), jobs[0].attempts)
        if state.has_runs and (recorded or (state.mysql and len(jobs) >= _MYSQL_SET_MIN)):
            return call("inbox_claim_recorded", *arguments, self._timeout_ms)
        return call("inbox_claim", *arguments, recorded, self._timeout_ms)

    def peek(self, jobs: list[Job], recorded: bool) -> Call:
        return call("inbox_peek", self._consumer, _references(jobs), jobs[0].attempts, recorded)

    def can_store(self, deferral: Deferral) -> bool:
        """Returns False if the jobs must wait in memory instead."""
        return deferral.uses_attempt or self._state.has_queue

    def suspected_commit(self, job: Job, failure: Deferral) -> Deferral:
        """Returns what to store if the next verdict suggests that the handler had committed."""
        if job.deferred and self._state.has_queue:
            # Its verdict is the same if it only waits behind another message of its key.
            return replace(failure, retry=0, uses_attempt=False)
        return failure

    @property
    def requeues_max(self) -> int:
        """The most jobs for one `requeue`."""
        # On MySQL, a second call could read from the first one's snapshot.
        return _REQUEUES_MAX if self._state.has_queue and not self._state.mysql else 1

    def requeue(self, group: Sequence[tuple[Job, Deferral]], encoding: str) -> list[Call]:
        """Returns a call for each job, and then those that store the stack traces."""
        calls = [defer(self._settings, *each, encoding, self._state.has_queue) for each in group]
        for job, deferral in group:
            if self._state.has_runs and deferral.error is not None:
                calls.append(self._record_failure(job, deferral.trace, encoding))
        return calls

    def may_await_drain(self, job: Job) -> bool:
        """Returns whether `draining` decides about a job with the verdict `DEFER`."""
        return self._state.has_runs and not job.deferred

    def _record_failure(self, job: Job, trace: str | None, encoding: str) -> Call:
        texts = storable(event_type(job), encoding), trace and storable(trace, encoding)
        return call("inbox_record_failure", self._consumer, job.message.id.hex, *texts)

    def draining(self, jobs: list[Job]) -> Call:
        return call("inbox_draining", self._consumer, _references(jobs))


def _references(jobs: list[Job]) -> str:
    return "".join([job.reference for job in jobs])


def ended_transaction(error: BaseException) -> bool:
    """Returns whether `inbox_verify` raised `error` because the transaction had ended."""
    if sqlstate(error) == _INVALID_TEXT:  # A deferred trigger can fail the commit with it too.
        return _ENDED in str(error)
    return mysql_number(error) == _MYSQL_SIGNAL


def defer(settings: Settings, job: Job, deferral: Deferral, encoding: str, has_queue: bool) -> Call:
    """Returns the call that stores a job, with text that a database in `encoding` can store."""
    message, clean = job.message, partial(storable, encoding=encoding)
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

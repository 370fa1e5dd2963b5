"""Checks the database, fetches from its queue, reports progress and prunes the inbox."""

import math
import threading
import time
from datetime import UTC, datetime
from functools import partial

from .._envelope import to_text
from .._errors import is_setup_error, sqlstate
from .._sql import Rows
from ._calls import Call, Calls, call, text_of
from ._errors import describe
from ._listener import give_way
from ._queue import Queue
from ._report import Report
from ._runtime import Runtime
from ._scheduler import Scheduler
from ._session import Session, no_response
from ._settings import Settings, backoff
from ._state import State

_STATEMENT_SECONDS = 30
_TRANSACTION_ACTIVE = "25001"
_PRUNE_ROWS = 10_000
_PRUNE_SECONDS = 600
# Only the response to a report ends a pause.
_PAUSED_REPORT_SECONDS = 2


class Maintenance:
    def __init__(
        self, settings: Settings, runtime: Runtime, scheduler: Scheduler, state: State
    ) -> None:
        self.started = False
        self.queue = Queue(settings, scheduler, state, self.wake)
        self.report = Report(settings, scheduler, state)
        self._settings = settings
        self._scheduler = scheduler
        self._state = state
        self._calls = Calls(settings, state)
        self._signal = runtime.signal()
        self._check_wanted = True
        self._checked = False
        self._stopping_due = False
        self._finishing = False
        self._graceful = False
        self._lock = threading.Lock()
        self._knows_schema = False
        self._report_at = time.monotonic() + settings.report_interval
        self._prune_at = math.inf if settings.inbox_retention is None else 0.0
        self._reported_progress = 0
        self._reported_lost = 0
        self._unreadable_since: datetime | None = None

    def may_subscribe(self) -> bool:
        """Returns True once for each check of the database that passes, and asks for that check."""
        with self._lock:
            checked, self._checked = self._checked, False
            if not checked and not self._check_wanted:
                self._check_wanted = True
                self.wake()
            return checked

    def wake(self) -> None:
        self._signal.set()

    def report_stopping(self) -> None:
        """Records a shutdown at its start, so that a kill during it does not count as a crash."""
        self._stopping_due = True
        self.wake()

    def finish(self, graceful: bool) -> None:
        """Makes `run` return. Unless the shutdown is graceful, it counts as a crash."""
        self._graceful, self._finishing = graceful, True
        self.wake()

    async def run(self, session: Session) -> None:
        session.resume = self._resume
        failures = 0
        while not self._finishing:
            if await self._step(session):
                failures = 0
                await self._signal.wait(self._next_step() - time.monotonic())
                continue
            failures += 1
            retry_at = time.monotonic() + backoff(failures)
            while not self._finishing and time.monotonic() < retry_at:
                await self._signal.wait(retry_at - time.monotonic())
        signed_off = self.started and self._graceful and await self._heartbeat(session, "stop")
        if signed_off and (release := self._calls.fetch()):
            await self._run(session, "release its keys", release)

    async def _resume(self, session: Session) -> None:
        self._state.outage(no_response())
        await self.run(session)

    async def _step(self, session: Session) -> bool:
        """Does what is due. Returns False if it must be tried again after a backoff."""
        if self._check_wanted and not await self._check(session):
            return False
        if self._stopping_due and self._calls.records_stopping:
            self._stopping_due = not await self._heartbeat(session, "stopping")
        if time.monotonic() >= self._report_at or self._state.lost > self._reported_lost:
            self._report_at = time.monotonic() + self._settings.report_interval
            await self._report(session)
        if not await self._fetch(session):
            return False
        if time.monotonic() >= self._prune_at:
            await self._prune(session)
        return True

    def _next_step(self) -> float:
        return min(self.queue.plan(), self._report_at, self._prune_at)

    async def _check(self, session: Session) -> bool:
        check = call("inbox_check", self._settings.consumer)
        rows = await self._run(session, "check the database", check)
        if rows is None:
            return False
        if warning := to_text(rows[0][0]):
            self._state.warn(warning)
        self._knows_schema = self._knows_schema or await self._inspect_schema(session)
        if not self._knows_schema:
            return False
        self.started = self.started or await self._heartbeat(session, "start")
        with self._lock:
            self._checked, self._check_wanted = self.started, not self.started
        if self.started:
            self._state.checked.set()
            self._state.wake_engine()
        return self.started

    async def _inspect_schema(self, session: Session) -> bool:
        """Learns which of the newer functions the schema has. Returns False if it cannot tell."""
        try:
            await self._calls.inspect(partial(self._may_call, session))
            if self._calls.needs_read_committed:
                await self._check_isolation(session)
        except Exception as error:
            await self._failed(session, "fetch from its queue", describe(error))
            return False
        self._calls.report_older_schema()
        return True

    async def _may_call(self, session: Session, probe: Call) -> bool:
        try:
            await session.transaction(_STATEMENT_SECONDS, probe)
        except Exception as error:
            if is_setup_error(error):
                return False
            raise
        return True

    async def _check_isolation(self, session: Session) -> None:
        [[(level,)]] = await session.transaction(_STATEMENT_SECONDS, call("isolation"))
        if to_text(level) == "read committed":
            return
        self._state.lowers_isolation = True
        try:
            await session.transaction(_STATEMENT_SECONDS, call("isolation"))
        except Exception as error:
            self._state.lowers_isolation = False
            if sqlstate(error) != _TRANSACTION_ACTIVE:  # A hook runs a query in each transaction.
                raise

    async def _fetch(self, session: Session) -> bool:
        if (fetch := self.queue.begin()) is None:
            return True
        if (rows := await self._run(session, "fetch from its queue", fetch.call)) is None:
            return False
        self.queue.end(fetch, rows)
        if not self._settings.has_broker:
            self._state.fetched = True
        return True

    async def _report(self, session: Session) -> None:
        settings, state = self._settings, self._state
        if not state.fetched:
            await self._heartbeat(session, "alive")
            return
        progress, oldest = self._scheduler.progress, self._scheduler.oldest()
        # Without its broker it has no message in memory, and must not look as if it had caught up.
        self._unreadable_since = (
            None if state.broker_available else self._unreadable_since or datetime.now(UTC)
        )
        waits_since = oldest or self._unreadable_since
        since = waits_since and waits_since.isoformat()
        report = call("report_consumer", settings.consumer, since, state.waiting, settings.instance)
        moves = oldest is None or progress > self._reported_progress
        if await self._heartbeat(session, "progress" if moves else "alive", report):
            self._reported_progress = progress

    async def _heartbeat(self, session: Session, event: str, *before: Call) -> bool:
        state, lost = self._state, self._state.lost
        calls = [*before, self._calls.heartbeat(event, lost - self._reported_lost)]
        report = self._calls.report(self.report.to_json)
        results = await self._run_all(session, "report progress", *calls, *report)
        if results:
            state.careful, self._reported_lost = bool(results[len(before)][0][0]), lost
            if report:
                self.report.apply_response(text_of(results[-1]))
        if self._scheduler.paused:
            self._report_at = min(self._report_at, time.monotonic() + _PAUSED_REPORT_SECONDS)
        return bool(results)

    async def _prune(self, session: Session) -> None:
        settings = self._settings
        self._prune_at = time.monotonic() + _PRUNE_SECONDS
        prune = call("prune_inbox", settings.consumer, settings.inbox_retention, _PRUNE_ROWS)
        rows = await self._run(session, "prune the inbox", prune)
        if rows and rows[0][0] == _PRUNE_ROWS:
            self._prune_at = 0

    async def _run(self, session: Session, action: str, only: Call) -> Rows | None:
        return next(iter(await self._run_all(session, action, only)), None)

    async def _run_all(self, session: Session, action: str, *calls: Call) -> list[Rows]:
        """Returns the rows of each call, or nothing after a failure."""
        try:
            return await session.transaction(_STATEMENT_SECONDS, *calls)
        except Exception as error:
            give_way(error)
            reason = describe(error)
        await self._failed(session, action, reason)
        return []

    async def _failed(self, session: Session, action: str, reason: str) -> None:
        if await session.probe():
            self._state.warn(f"cannot {action}: {reason}")

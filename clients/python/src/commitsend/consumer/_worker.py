"""Runs attempts and passes failed messages to the database (consumer/README.md)."""

import math
import time
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from uuid import UUID

from .._envelope import to_text
from .._errors import TransactionAbortedError, sqlstate
from .._inbox import HandlerKindError
from .._sql import IN_FAILED_TRANSACTION
from .._tracing import trace_context
from ._calls import call, defer, ended_transaction
from ._errors import CommitError, Permanent, RetryAfter, Unavailable, describe
from ._job import Deferral, Job, reference
from ._log import log
from ._maintenance import Maintenance
from ._received import DeadLetter
from ._runtime import Runtime
from ._scheduler import Scheduler
from ._session import Session, no_response
from ._settings import Settings, backoff
from ._state import State
from ._verdict import Verdict, parse_verdicts

_UNTRANSLATABLE = "22P05"
# A statement may wait for the locks of another handler, so it gets that handler's time and this.
_SLACK_SECONDS = 60
_DELAY_MAX_SECONDS = 1e9
_OUTAGE_BACKOFF_SECONDS = (1, 30)
_OUTAGE_LOG_SECONDS = 10
_ENDED = "the handler ended its transaction, so part of its effect may be stored"
_ENDED_ON_MYSQL = "the handler or a deadlock ended its transaction"


@dataclass(frozen=True)
class _Failure:
    error: Exception
    # The jobs that the handler received. Without any, no attempt is used.
    ran: list[Job] = field(default_factory=list)
    # None if the commit failed, because the transaction may then have committed legitimately.
    ticket: str | None = None
    # Whether the handler ended its transaction, or None if `inbox_verify` could not tell.
    ended: bool | None = None


class Worker:
    """The work of every worker. Each path ends by releasing its batch to the scheduler."""

    def __init__(
        self,
        settings: Settings,
        runtime: Runtime,
        scheduler: Scheduler,
        state: State,
        maintenance: Maintenance,
    ) -> None:
        self._settings = settings
        self._runtime = runtime
        self._scheduler = scheduler
        self._state = state
        self._queue = maintenance.queue
        self._outage_logged_at = -math.inf
        self._timeout_ms = max(int(settings.handler_timeout * 1000), 1)
        self._seconds = settings.handler_timeout + _SLACK_SECONDS

    async def run(self, session: Session) -> None:
        """Works until the scheduler is closed. Raises `ConsumerError` if the setup is wrong."""
        while batch := await self._scheduler.take(session.signal):
            self._fail_on_timeout(session, batch, _Failure(no_response()))
            try:
                failure = await self._attempt(session, batch)
            except Exception as error:
                failure = _Failure(error)
            if failure is None:
                await self._defer_all(session, batch)
            else:
                await self._failed(session, batch, failure)

    def _on_timeout(self, session: Session, step: Callable[[Session], Awaitable[None]]) -> None:
        async def resume(successor: Session) -> None:
            await step(successor)
            await self.run(successor)

        session.resume = resume

    def _fail_on_timeout(self, session: Session, batch: list[Job], failure: _Failure) -> None:
        self._on_timeout(session, lambda successor: self._failed(successor, batch, failure))

    async def _attempt(self, session: Session, batch: list[Job]) -> _Failure | None:
        """Returns the failure of a handler or its commit. Raises errors that come before it."""
        consumer, first, link = self._settings.consumer, batch[0], session.link
        await self._identify(session, batch)
        if first.deferral is not None:
            return None
        references = "".join([job.reference for job in batch])
        started = self._state.careful or first.alone
        if started:
            start = call("inbox_start", consumer, references, self._state.run, first.alone)
            await session.transaction(self._seconds, start)
        claim = call("inbox_claim", consumer, references, first.attempts, started, self._timeout_ms)
        rows = await session.within(self._seconds, link.begin(claim))
        letters, ticket = (to_text(rows[0][0]) or "").split(" ")
        verdicts = parse_verdicts(letters)
        ran = [
            job for job, verdict in zip(batch, verdicts, strict=True) if verdict is Verdict.APPLY
        ]
        if not ran:
            await session.within(self._seconds, link.commit())
        elif failure := await self._apply(session, batch, ran, ticket):
            return failure
        self._committed(batch, verdicts, ran)
        return None

    async def _identify(self, session: Session, batch: list[Job]) -> None:
        consumer = self._settings.consumer
        new = [job for job in batch if not job.reference]
        if unnamed := [job for job in new if job.position_time is not None]:
            calls = [
                call("inbox_identify", consumer, str(job.message.id), job.position_time)
                for job in unnamed
            ]
            results = await session.transaction(self._seconds, *calls)
            for job, rows in zip(unnamed, results, strict=True):
                job.message = replace(job.message, id=UUID(to_text(rows[0][0])))
        for job in new:
            job.reference = reference(consumer, job.message)

    async def _apply(
        self, session: Session, batch: list[Job], ran: list[Job], ticket: str
    ) -> _Failure | None:
        settings, link = self._settings, session.link
        messages = [job.message for job in ran]
        verify = call("inbox_verify", ticket)
        late = TimeoutError(f"the handler timed out after {settings.handler_timeout:g} s")
        self._fail_on_timeout(session, batch, _Failure(late, ran, ticket))
        try:
            with trace_context(messages[0].headers) if len(ran) == 1 else nullcontext():
                handling = self._runtime.call(settings.handler, messages, link.tx)
                if not await session.within(settings.handler_timeout, handling):
                    raise HandlerKindError(
                        "the handler returned nothing to await. Hint: define it with `async def`"
                    )
        except HandlerKindError:
            raise
        except Exception as error:
            failure = _Failure(error, ran, ticket)
        else:
            self._fail_on_timeout(session, batch, _Failure(no_response(), ran))
            try:
                await session.within(self._seconds, link.commit(verify))
            except CommitError as error:
                return _Failure(error, ran)
            except Exception as error:
                if ended_transaction(error):
                    return _Failure(TransactionAbortedError(), ran, ticket, ended=True)
                aborted = sqlstate(error) == IN_FAILED_TRANSACTION
                return _Failure(TransactionAbortedError() if aborted else error, ran, ticket)
            return None
        self._fail_on_timeout(session, batch, failure)
        try:
            await session.within(self._seconds, link.fetch(verify))
        except Exception as error:
            return replace(failure, ended=ended_transaction(error) or None)
        return replace(failure, ended=False)

    def _committed(self, batch: list[Job], verdicts: list[Verdict], ran: list[Job]) -> None:
        """Acts on the verdicts of a transaction that has committed."""
        state = self._state
        state.database_available = True
        if ran:
            state.metrics.count("applied", len(ran))
            state.metrics.lag(min([job.message.time for job in ran]))
        for job, verdict in zip(batch, verdicts, strict=True):
            after_commit = Verdict.WAITING if job.deferred else Verdict.DUPLICATE
            if verdict is Verdict.DEFER:
                job.set_deferral(Deferral())
            elif job.suspected_commit is not None and verdict is after_commit:
                job.set_deferral(job.suspected_commit)
            else:
                self._finish(job, waits=verdict is Verdict.WAITING)
                if verdict is not Verdict.APPLY and not job.deferred:
                    state.metrics.count("duplicates")
                if verdict is Verdict.DEAD_LETTERED:
                    state.warn(f"skipped message {job.message.id}, which was dead-lettered earlier")

    def _finish(self, job: Job, waits: bool) -> None:
        job.done, job.advanced = True, not waits
        if job.deferred and waits:
            self._scheduler.drop_followers(job)

    async def _failed(self, session: Session, batch: list[Job], failure: _Failure) -> None:
        """Decides by a probe whether a failure is an outage or the fault of its messages."""
        if not failure.ran:
            session.stop_if_fatal(failure.error)
        if failure.ticket is not None and failure.ended is not False:
            for job in failure.ran:
                job.suspected_commit = self._deferral(session, job, failure)
                if job.deferred and self._state.has_queue:
                    # Its verdict is the same if it only waits behind another message of its key.
                    job.suspected_commit = replace(
                        job.suspected_commit, retry=0, uses_attempt=False
                    )

        async def outage(_: Session) -> None:
            self._state.outage(no_response())
            self._try_again(batch, failure)

        self._fail_on_timeout(session, batch, failure)
        await session.rollback(self._seconds)
        ended_by_handler = failure.ended and not session.link.mysql
        asks_to_wait = isinstance(failure.error, Unavailable | RetryAfter)
        if asks_to_wait and failure.ran and not ended_by_handler:
            await self._postpone(session, batch, failure)
            return
        self._on_timeout(session, outage)
        if not await session.probe() or not failure.ran:
            self._try_again(batch, failure)
            return
        if len(batch) == 1 or ended_by_handler:
            for job in failure.ran:
                job.set_deferral(self._deferral(session, job, failure))
                text = f"attempt {job.message.attempt} of message {job.message.id} failed"
                self._state.warn(text, failure.error)
        else:
            self._state.warn(f"splitting a batch of {len(batch)}: {describe(failure.error)}")
            for job in batch:
                job.limit = len(batch) // 2
        await self._defer_all(session, batch)

    def _deferral(self, session: Session, job: Job, failure: _Failure) -> Deferral:
        settings, text = self._settings, describe(failure.error)
        permanent = isinstance(failure.error, Permanent)
        if failure.ended:
            permanent = permanent or not session.link.mysql
            text = f"{_ENDED_ON_MYSQL if session.link.mysql else _ENDED}: {text}"
        retry = backoff(job.message.attempt, settings.initial_backoff, settings.max_backoff)
        return Deferral(text, None if permanent else retry, failure.ticket)

    async def _postpone(self, session: Session, batch: list[Job], failure: _Failure) -> None:
        """Lets the messages wait as their handler asked, without using an attempt."""
        error, state, delay = failure.error, self._state, None
        state.metrics.count("postponed", len(failure.ran))
        if isinstance(error, RetryAfter):
            delay = min(error.delay.total_seconds(), _DELAY_MAX_SECONDS)
        elif (now := time.monotonic()) >= self._outage_logged_at + _OUTAGE_LOG_SECONDS:
            self._outage_logged_at = now
            state.warn(f"a handler's dependency is unavailable, so keys wait: {describe(error)}")
        if state.has_queue:
            deferral = Deferral(describe(error), delay, failure.ticket, uses_attempt=False)
            for job in failure.ran:
                job.set_deferral(deferral)
            await self._defer_all(session, batch)
        elif delay is None:
            self._release_later(batch, *_OUTAGE_BACKOFF_SECONDS)
        else:
            self._scheduler.release(batch, delay)

    def _try_again(self, batch: list[Job], failure: _Failure) -> None:
        reason = describe(failure.error)
        for job in failure.ran:
            self._state.warn(f"message {job.message.id} used no attempt: {reason}")
        if not failure.ran and self._state.database_available:
            self._state.warn(f"cannot process message {batch[0].message.id}, retrying: {reason}")
        self._release_later(batch)

    def _release_later(self, batch: list[Job], *limits: float) -> None:
        for job in batch:
            job.pauses += 1
        self._scheduler.release(batch, backoff(batch[0].pauses, *limits))

    async def _defer_all(self, session: Session, batch: list[Job]) -> None:
        """Passes jobs to the database in order, and releases the batch."""
        backoffs = []
        for job in batch:
            if job.done or job.deferral is None:
                continue
            self._fail_on_timeout(session, batch, _Failure(no_response()))
            failure = None
            try:
                outcome, attempts, text = await self._defer(session, job, job.deferral)
            except Exception as error:
                failure = _Failure(error)
            if failure is not None:
                await self._failed(session, batch, failure)
                return
            if outcome == "full":
                self._release_later(batch)
                return
            self._finish(job, waits=outcome != "dead")
            if outcome == "dead":
                letter = DeadLetter(message=job.message, attempts=attempts, error=text)
                await self._report_dead_letter(session, batch, letter)
            elif outcome == "waiting" and job.deferral.retry is not None:
                backoffs.append(job.deferral.retry)
                if job.deferral.uses_attempt:
                    self._state.metrics.count("retries")
            elif outcome == "done" and job.deferral.error is None and not job.deferred:
                self._state.metrics.count("duplicates")
        lane_ended = self._scheduler.release(batch)
        if batch[0].deferred or backoffs:
            self._queue.released(lane_ended, backoffs)

    async def _defer(self, session: Session, job: Job, deferral: Deferral) -> tuple[str, int, str]:
        async def attempt(encoding: str) -> tuple[str, int, str]:
            deferring = defer(self._settings, job, deferral, encoding, self._state.has_queue)
            [[(outcome, attempts, error)]] = await session.transaction(self._seconds, deferring)
            return to_text(outcome) or "", int(attempts or 0), to_text(error) or ""

        try:
            return await attempt("utf-8")
        except Exception as error:
            unencodable = isinstance(error.__cause__ or error, UnicodeError)
            if not unencodable and sqlstate(error) != _UNTRANSLATABLE:
                raise
        return await attempt("ascii")  # The database is not in UTF-8.

    async def _report_dead_letter(
        self, session: Session, batch: list[Job], letter: DeadLetter
    ) -> None:
        settings, id = self._settings, letter.message.id
        log.error(
            'consumer "%s": dead-lettered message %s: %s', settings.consumer, id, letter.error
        )
        self._state.metrics.count("dead")
        if settings.on_dead_letter is None:
            return

        async def timed_out(successor: Session) -> None:
            self._state.warn(f"on_dead_letter timed out for message {id}")
            await self._defer_all(successor, batch)

        self._on_timeout(session, timed_out)
        try:
            calling = self._runtime.call(settings.on_dead_letter, letter)
            await session.within(settings.handler_timeout, calling)
        except Exception as error:
            self._state.warn(f"on_dead_letter failed for message {id}", error)

"""Runs attempts, and acts on their outcomes (consumer/README.md)."""

import time
from collections.abc import Hashable

from .._envelope import to_text
from ._attempt import Attempt, Failure, Outcome
from ._attempt_without_transaction import AttemptWithoutTransaction
from ._calls import text_of
from ._errors import describe
from ._job import Deferral, Job
from ._listener import give_way
from ._log import log
from ._parts import Parts
from ._received import DeadLetter
from ._requeue import next_group, requeue
from ._retries import awaits_deploy, failed_attempt, postponement, split_limit
from ._session import Session, Work, no_response
from ._settings import backoff
from ._verdict import Verdict

_OUTAGE_BACKOFF_SECONDS = (1, 30)
# How long a broker's job waits in memory for its key to leave the queue, and between two claims.
_DRAIN_SECONDS = 5
_DRAIN_PAUSE_MIN_SECONDS, _DRAIN_PAUSE_MAX_SECONDS = 0.01, 0.5


class Worker:
    """The work of every worker. Each path ends by releasing its batch to the scheduler."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._settings = parts.settings
        self._scheduler = parts.scheduler
        self._state = parts.state
        self._queue = parts.queue
        self._calls = parts.calls
        self._seconds = parts.settings.statement_timeout
        self._new_attempt = Attempt if parts.settings.transactional else AttemptWithoutTransaction

    async def run(self, session: Session) -> None:
        """Works until the scheduler is closed. Raises `ConsumerError` if the setup is wrong."""
        while batch := await self._scheduler.take(session.signal):
            if self._scheduler.deferred and self._scheduler.idle_workers():
                self._queue.replan()
            await self._attempt(session, batch)

    async def _attempt(self, session: Session, batch: list[Job]) -> None:
        attempt, began_at = self._new_attempt(self._parts, session, batch), time.monotonic()

        async def resume(successor: Session) -> None:
            self._parts.report.end(attempt.ran)
            outcome = await attempt.resume(successor)
            if isinstance(outcome, Failure) and outcome.error.__traceback__ is None:
                outcome.error.__traceback__ = session.stuck_at
            await self._settle(successor, batch, outcome)

        self._on_timeout(session, resume)
        outcome = await attempt.run()
        self._parts.report.end(attempt.ran)
        if attempt.ran and batch[0].deferred:
            self._queue.sample(time.monotonic() - began_at)
        await self._settle(session, batch, outcome)

    def _on_timeout(self, session: Session, step: Work) -> None:
        async def resume(successor: Session) -> None:
            await step(successor)
            await self.run(successor)

        session.resume = resume

    def _fail_on_timeout(self, session: Session, batch: list[Job], failure: Failure) -> None:
        self._on_timeout(session, lambda successor: self._failed(successor, batch, failure))

    async def _settle(self, session: Session, batch: list[Job], outcome: Outcome) -> None:
        if isinstance(outcome, Failure):
            await self._failed(session, batch, outcome)
            return
        pause = 0.0
        if held_up := self._committed(outcome):
            self._fail_on_timeout(session, batch, Failure(no_response()))
            try:
                pause = await self._drain_or_defer(session, held_up)
            except Exception as error:
                await self._failed(session, batch, Failure(error))
                return
        await self._defer_all(session, batch, pause)

    def _committed(self, verdicts: dict[Job, Verdict]) -> list[Job]:
        """Acts on final verdicts. Returns the broker's jobs that their key's queue holds up."""
        state, held_up = self._state, []
        if verdicts:
            state.database_available = True
        if applied := [job for job, each in verdicts.items() if each is Verdict.APPLY]:
            state.metrics.count("applied", len(applied))
            state.metrics.lag(min(job.message.time for job in applied))
            self._parts.report.count(applied, applied=True)
        for job, verdict in verdicts.items():
            after_commit = Verdict.WAITING if job.deferred else Verdict.DUPLICATE
            if verdict is Verdict.DEFER:
                if self._calls.may_await_drain(job):
                    held_up.append(job)
                else:
                    job.deferral = Deferral()
            elif job.suspected_commit is not None and verdict is after_commit:
                job.deferral = job.suspected_commit
            else:
                self._finish(job, waits=not verdict.advances)
                if verdict is not Verdict.APPLY and not job.deferred:
                    state.metrics.count("duplicates")
                if verdict is Verdict.DEAD_LETTERED:
                    state.warn(f"skipped message {job.message.id}, which was dead-lettered earlier")
        return held_up

    def _finish(self, job: Job, waits: bool) -> None:
        job.done, job.advanced = True, not waits
        if job.deferred and waits:
            self._scheduler.drop_followers(job)

    async def _drain_or_defer(self, session: Session, jobs: list[Job]) -> float:
        """Keeps jobs in memory while their key's queue drains, or a busy key would never leave it.

        The other lanes move to the queue. Returns the pause of those that stay.
        """
        [rows] = await session.transaction(self._seconds, self._calls.draining(jobs))
        now, waits = time.monotonic(), []
        moving: set[Hashable] = set()
        for job, draining in zip(jobs, text_of(rows), strict=True):
            job.held_up_at = min(job.held_up_at, now)
            if job.lane not in moving and (
                draining != "1" or now > job.held_up_at + _DRAIN_SECONDS
            ):
                moving.add(job.lane)
                self._scheduler.defer_followers(job)
        for job in jobs:
            if job.lane in moving:
                job.deferral = Deferral()
            else:
                waits.append(now - job.held_up_at)
        if not waits:
            return 0
        self._queue.replan(expects_rows=True)
        return min(max(*waits, _DRAIN_PAUSE_MIN_SECONDS), _DRAIN_PAUSE_MAX_SECONDS)

    async def _failed(self, session: Session, batch: list[Job], failure: Failure) -> None:
        """Decides by a probe whether a failure is an outage or the fault of its messages."""
        settings, state = self._settings, self._state
        give_way(failure.error)
        if not failure.ran:
            session.stop_if_fatal(failure.error)
        if failure.ticket is not None and failure.ended is not False:
            self._suspect_commit(failure)

        async def outage(_: Session) -> None:
            state.outage(no_response())
            self._try_again(batch, failure)

        self._fail_on_timeout(session, batch, failure)
        await session.rollback(self._seconds)
        ended_by_handler = failure.ended and not state.mysql
        is_unknown = len(failure.ran) == 1 and awaits_deploy(settings, failure.error)
        if is_unknown and settings.explains_unknown_type:
            state.report_unknown_type(failure.ran[0].message.type)
        may_wait = failure.ran and not ended_by_handler
        if may_wait and (deferral := postponement(settings, state, failure)):
            await self._postpone(session, batch, failure.ran, deferral)
            return
        self._on_timeout(session, outage)
        if not await session.probe() or not failure.ran:
            self._try_again(batch, failure)
            return
        if len(batch) == 1 or ended_by_handler:
            self._parts.report.count(failure.ran, applied=False)
            for job in failure.ran:
                job.deferral = failed_attempt(settings, state, job, failure)
                text = f"attempt {job.message.attempt} of message {job.message.id} failed"
                state.warn(f'{text} (event type "{job.message.type}")', failure.error)
        else:
            if not awaits_deploy(settings, failure.error):
                state.warn(f"splitting a batch of {len(batch)}: {describe(failure.error)}")
            for job in batch:
                job.limit = split_limit(len(batch))
        await self._defer_all(session, batch)

    def _suspect_commit(self, failure: Failure) -> None:
        for job in failure.ran:
            deferral = failed_attempt(self._settings, self._state, job, failure)
            job.suspected_commit = self._calls.suspected_commit(job, deferral)

    async def _postpone(
        self, session: Session, batch: list[Job], ran: list[Job], deferral: Deferral
    ) -> None:
        self._state.metrics.count("postponed", len(ran))
        if self._calls.can_store(deferral):
            for job in ran:
                job.deferral = deferral
            await self._defer_all(session, batch)
        elif deferral.retry is None:
            self._release_later(batch, *_OUTAGE_BACKOFF_SECONDS)
        else:
            self._release(batch, deferral.retry)

    def _try_again(self, batch: list[Job], failure: Failure) -> None:
        reason = describe(failure.error)
        for job in failure.ran:
            self._state.warn(f"message {job.message.id} used no attempt: {reason}")
        if not failure.ran and self._state.database_available:
            self._state.warn(f"cannot process message {batch[0].message.id}, retrying: {reason}")
        self._release_later(batch)

    def _release_later(self, batch: list[Job], *limits: float) -> None:
        for job in batch:
            job.pauses += 1
        self._release(batch, backoff(batch[0].pauses, *limits))

    def _release(self, batch: list[Job], pause: float, *backoffs: float) -> None:
        lane_ended = self._scheduler.release(batch, pause)
        if batch[0].deferred or backoffs or self._scheduler.deferred:
            # More messages of a lane that has ended may be waiting.
            self._queue.replan(lane_ended, backoffs)

    async def _defer_all(self, session: Session, batch: list[Job], pause: float = 0) -> None:
        """Passes the jobs that have a deferral to the database in order, and releases the batch."""
        backoffs = []
        left = [(job, job.deferral) for job in batch if job.deferral is not None and not job.done]
        while left:
            group = next_group(left, self._calls.requeues_max)
            del left[: len(group)]
            self._fail_on_timeout(session, batch, Failure(no_response()))
            try:
                results = await requeue(self._parts, session, group)
            except Exception as error:
                await self._failed(session, batch, Failure(error))
                return
            for (job, deferral), [(word, attempts, text)] in zip(group, results, strict=True):
                if (outcome := to_text(word)) == "full":
                    self._release_later(batch)
                    return
                self._finish(job, waits=outcome != "dead" or self._settings.block_key)
                if outcome == "dead":
                    reason = to_text(text) or ""
                    letter = DeadLetter(message=job.message, attempts=int(attempts), error=reason)
                    await self._report_dead_letter(session, batch, letter)
                elif outcome == "waiting" and deferral.retry is not None:
                    if deferral.plans_fetch:
                        backoffs.append(deferral.retry)
                    if deferral.uses_attempt:
                        self._state.metrics.count("retries")
                elif outcome == "done" and deferral.error is None and not job.deferred:
                    self._state.metrics.count("duplicates")
        self._release(batch, pause, *backoffs)

    async def _report_dead_letter(
        self, session: Session, batch: list[Job], letter: DeadLetter
    ) -> None:
        settings, id = self._settings, letter.message.id
        line = 'consumer "%s": dead-lettered message %s: %s (event type "%s")'
        log.error(line, settings.consumer, id, letter.error, letter.message.type)
        self._state.metrics.count("dead")
        if settings.on_dead_letter is None:
            return

        async def timed_out(successor: Session) -> None:
            self._state.warn(f"on_dead_letter timed out for message {id}")
            await self._defer_all(successor, batch)

        self._on_timeout(session, timed_out)
        try:
            calling = self._parts.runtime.call(settings.on_dead_letter, letter)
            await session.within(settings.handler_timeout, calling)
        except Exception as error:
            self._state.warn(f"on_dead_letter failed for message {id}", error)
        if not settings.transactional:
            session.link.vacate()

"""An attempt whose handler runs first, and whose messages are claimed afterwards."""

import threading
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from enum import Enum, auto

from .._errors import TransactionAbortedError
from .._inbox import HandlerKindError
from . import _cancellation
from ._attempt import Attempt, Failure, Outcome
from ._calls import text_of
from ._completer import Question
from ._delivery import Delivery
from ._errors import ClaimError, CommitError, describe
from ._job import Job
from ._listener import give_way
from ._parts import Parts
from ._session import Session, is_fatal
from ._settings import backoff
from ._verdict import Verdict, parse_verdicts

# A closing transaction tries this long to begin, so that a short outage repeats no API call.
_BEGIN_SECONDS = 30


class _Stage(Enum):
    HANDLER = auto()
    # The closing transaction is beginning or open.
    CLOSING = auto()
    # It has committed or failed.
    CLOSED = auto()
    # The handler has succeeded without one, and only the claim is left.
    COMPLETING = auto()


class AttemptWithoutTransaction(Attempt):
    def __init__(self, parts: Parts, session: Session, batch: list[Job]) -> None:
        super().__init__(parts, session, batch)
        self._stage = _Stage.HANDLER
        self._verdicts = dict.fromkeys(batch, Verdict.APPLY)

    async def resume(self, successor: Session) -> Outcome:
        if self._stage is _Stage.COMPLETING:
            self._session = successor
            return await self._complete()
        if not isinstance(self._outcome, Failure):
            return self._conclude(self._timed_out(None).error)
        return self._conclude(None)

    async def _apply(self) -> Outcome:
        batch, calls = self._batch, self._parts.calls
        in_doubt = any(job.pauses or job.suspected_commit for job in batch)
        if not batch[0].deferred or self._recorded or in_doubt:
            self._verdicts = await self._ask(calls.peek, batch)
        jobs = [job for job, verdict in self._verdicts.items() if verdict is Verdict.APPLY]
        if not jobs:
            return self._verdicts
        is_leased = self._parts.queue.has_leases() and not any(job.lease_lost for job in jobs)
        if batch[0].deferred and not is_leased:
            for job in batch:
                job.revoke()
                self._parts.scheduler.drop_followers(job)
        if any(job.revoked for job in jobs):
            return {}
        self.ran = jobs
        return await self._handle()

    async def _handle(self) -> Outcome:
        session, settings = self._session, self._parts.settings
        delivery = Delivery(self._closing_transaction, self._parts.runtime.is_async)
        self._outcome, error = self._timed_out(None), None
        try:
            await session.within(settings.handler_timeout, self._call_until_revoked(delivery))
        except HandlerKindError:
            raise
        except Exception as raised:
            error = raised
        finally:
            had_transaction = not delivery._expire()
        if had_transaction and self._stage is not _Stage.CLOSED:
            text = "the handler ended before its closing transaction. Hint: wait for that to end"
            self._outcome = Failure(error or TransactionAbortedError(text), self.ran)
            session.retire()
        session.link.vacate()
        if had_transaction or error is not None:
            return self._conclude(error)
        self._stage = _Stage.COMPLETING
        return await self._complete()

    async def _call_until_revoked(self, delivery: Delivery[object]) -> None:
        self._session.cancelled = cancelled = threading.Event()
        _cancellation.current.set(cancelled)
        async with self._parts.runtime.cancellable() as cancel_task:

            def cancel() -> None:
                if self._stage is _Stage.HANDLER:  # Later, the claim decides who has the message.
                    cancelled.set()
                    cancel_task()

            for job in self.ran:
                job.on_revoke = cancel
                if job.revoked:
                    cancel()
            try:
                await self._call_handler(delivery)
            finally:
                for job in self.ran:
                    job.on_revoke = None

    def _conclude(self, error: Exception | None) -> Outcome:
        """Combines the handler's error with what became of its closing transaction."""
        outcome = self._outcome
        if not isinstance(outcome, Failure):
            if error is not None:
                text = f"the handler of message {self.ran[0].message.id} failed after its commit"
                self._parts.state.warn(f"{text}, so the message is not retried", error)
            return outcome
        if not outcome.ended and any(job.revoked for job in self.ran):
            return {}
        # The handler may have translated the transaction's error, for example into `Permanent`.
        return replace(outcome, error=error) if error is not None and outcome.ran else outcome

    async def _complete(self) -> Outcome:
        """Claims the messages, however long that takes, because the handler must not run again."""
        session, failures = self._session, 0
        while True:
            try:
                claimed = await self._ask(self._parts.calls.claim, self.ran, jointly=not failures)
            except Exception as error:
                give_way(error)
                if is_fatal(error):
                    return Failure(error)
                text = f"cannot complete message {self.ran[0].message.id}, retrying"
                self._parts.state.warn_rarely("complete", f"{text}: {describe(error)}")
            else:
                return self._verdicts | claimed
            failures += 1
            await session.sleep(backoff(failures))

    async def _ask(
        self, question: Question, jobs: list[Job], jointly: bool = True
    ) -> dict[Job, Verdict]:
        session, letters = self._session, ""
        if jointly:
            asking = self._parts.completer.ask(session.signal, question, jobs, self._recorded)
            letters = await session.within(self._seconds, asking)
        if not letters:
            [rows] = await session.transaction(self._seconds, question(jobs, self._recorded))
            letters = text_of(rows).partition(" ")[0]
        return dict(zip(jobs, parse_verdicts(letters), strict=True))

    @asynccontextmanager
    async def _closing_transaction(self) -> AsyncIterator[object]:
        """Runs inside the handler, and leaves its result in `_outcome`."""
        session = self._session
        self._reject_if_abandoned()
        self._stage = _Stage.CLOSING
        self._outcome = Failure(ClaimError("the closing transaction did not begin in time"))
        try:
            async with AsyncExitStack() as stack:
                ticket = await self._begin(stack)
                self._outcome = self._timed_out(ticket)
                try:
                    yield session.link.tx
                except Exception as error:
                    if not session.abandoned:
                        self._outcome = await self._verify(Failure(error, self.ran, ticket))
                        await self._roll_back(stack)
                    raise
                self._reject_if_abandoned()
                failure = await self._commit(ticket)
                self._outcome = failure or self._verdicts
                if failure is not None:
                    is_wrapped = isinstance(failure.error, CommitError)
                    raise (is_wrapped and failure.error.__cause__) or failure.error
        finally:
            self._stage = _Stage.CLOSED

    async def _begin(self, stack: AsyncExitStack) -> str:
        """Claims the messages on a connection that `stack` returns. Returns the ticket."""
        session, failures, deadline = self._session, 0, time.monotonic() + _BEGIN_SECONDS
        session.link.vacate()
        while True:
            try:
                async with AsyncExitStack() as trial:
                    await trial.enter_async_context(session.connection())
                    verdicts, ticket = await self._claim(self.ran)
                    stack.push_async_exit(trial.pop_all())
                break
            except Exception as error:
                give_way(error)
                self._outcome = Failure(error)
                if is_fatal(error) or time.monotonic() >= deadline:
                    text = f"the closing transaction cannot begin: {describe(error)}"
                    raise ClaimError(text) from error
            failures += 1
            await session.sleep(backoff(failures))
        if any(verdict is not Verdict.APPLY for verdict in verdicts.values()):
            rejection = ClaimError("a message was applied or deferred while its handler ran")
            self._outcome = Failure(rejection)
            await self._roll_back(stack)
            raise rejection
        return ticket

    async def _roll_back(self, stack: AsyncExitStack) -> None:
        """Returns the connection before an error of the handler's makes `stack` discard it."""
        await self._session.rollback(self._seconds)
        await stack.aclose()

    def _reject_if_abandoned(self) -> None:
        if self._session.abandoned:
            raise TransactionAbortedError(
                "the consumer has abandoned this handler, so it cannot commit. "
                "Hint: end within handler_timeout, and stop when cancellation() is set"
            )

"""One attempt at a batch: record, claim, handler and commit (consumer/README.md)."""

from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from functools import cached_property
from uuid import UUID

from .._errors import TransactionAbortedError, sqlstate
from .._follow_up import handling
from .._inbox import HandlerKindError
from .._sql import IN_FAILED_TRANSACTION
from .._tracing import trace_context
from ._calls import call, ended_transaction, text_of
from ._errors import CommitError
from ._job import Job, reference
from ._parts import Parts
from ._session import Session, no_response
from ._trace import stack_trace
from ._verdict import Verdict, parse_verdicts


@dataclass
class Failure:
    error: Exception
    # The jobs that the handler received. Without any, no attempt is used.
    ran: list[Job] = field(default_factory=list)
    # None without a transaction, and if the commit failed, which may then have taken effect.
    ticket: str | None = None
    # Whether the handler ended its transaction, or None if `inbox_verify` could not tell.
    ended: bool | None = None

    @cached_property
    def trace(self) -> str:
        return stack_trace(self.error)


# A failure, or the final verdicts. A job without a verdict returns to the scheduler.
Outcome = Failure | dict[Job, Verdict]


class Attempt:
    """Runs the handler inside the transaction that claims its messages."""

    def __init__(self, parts: Parts, session: Session, batch: list[Job]) -> None:
        # The jobs that the handler received.
        self.ran: list[Job] = []
        self._parts = parts
        self._session = session
        self._batch = batch
        self._seconds = parts.settings.statement_timeout
        self._recorded = parts.state.careful or batch[0].alone or batch[0].suspect_limit > 0
        # What results if the attempt gets no further.
        self._outcome: Outcome = Failure(no_response())

    async def run(self) -> Outcome:
        try:
            await self._identify()
            if self._batch[0].deferral is not None or (self._recorded and not await self._record()):
                return {}
            return await self._apply()
        except Exception as error:
            return Failure(error)

    async def resume(self, successor: Session) -> Outcome:
        """Returns the outcome after the attempt's session has missed a deadline."""
        return self._outcome

    async def _identify(self) -> None:
        consumer = self._parts.settings.consumer
        new = [job for job in self._batch if not job.reference]
        if unnamed := [job for job in new if job.position_time is not None]:
            calls = [
                call("inbox_identify", consumer, str(job.message.id), job.position_time)
                for job in unnamed
            ]
            results = await self._session.transaction(self._seconds, *calls)
            for job, rows in zip(unnamed, results, strict=True):
                job.message = replace(job.message, id=UUID(text_of(rows)))
        for job in new:
            job.reference = reference(consumer, job.message)

    async def _record(self) -> bool:
        """Returns False if the batch has suspects, which the scheduler must divide first."""
        calls = self._parts.calls
        [rows] = await self._session.transaction(self._seconds, calls.record(self._batch))
        if not (limits := calls.suspect_limits(rows)):
            return True
        for job, limit in zip(self._batch, limits, strict=True):
            job.suspect_limit = limit
            self._parts.state.report_search(limit)
        return False

    async def _apply(self) -> Outcome:
        """Returns the failure of a handler or its commit. Raises errors that come before it."""
        session = self._session
        verdicts, ticket = await self._claim(self._batch)
        self.ran = [job for job, verdict in verdicts.items() if verdict is Verdict.APPLY]
        if not self.ran:
            await session.within(self._seconds, session.link.commit())
            return verdicts
        self._outcome = self._timed_out(ticket)
        try:
            timeout = self._parts.settings.handler_timeout
            await session.within(timeout, self._call_handler(session.link.tx))
        except HandlerKindError:
            raise
        except Exception as error:
            failure = Failure(error, self.ran, ticket)
        else:
            return await self._commit(ticket) or verdicts
        return await self._verify(failure)

    async def _claim(self, jobs: list[Job]) -> tuple[dict[Job, Verdict], str]:
        """Begins the transaction. Returns the verdicts and the ticket."""
        session, claim = self._session, self._parts.calls.claim(jobs, self._recorded)
        beginning = session.link.begin_handler(claim, self._parts.settings.isolation)
        rows = await session.within(self._seconds, beginning)
        letters, ticket = text_of(rows).split(" ")
        return dict(zip(jobs, parse_verdicts(letters), strict=True)), ticket

    async def _call_handler(self, argument: object) -> None:
        messages = [job.message for job in self.ran]
        self._parts.report.begin(self.ran)
        trace = trace_context(messages[0].headers) if len(messages) == 1 else nullcontext()
        with handling(messages), trace:
            if not await self._parts.runtime.call(self._parts.settings.handler, messages, argument):
                raise HandlerKindError(
                    "the handler returned nothing to await. Hint: define it with `async def`"
                )

    def _timed_out(self, ticket: str | None) -> Failure:
        seconds = self._parts.settings.handler_timeout
        return Failure(TimeoutError(f"the handler timed out after {seconds:g} s"), self.ran, ticket)

    async def _commit(self, ticket: str) -> Failure | None:
        session, ran = self._session, self.ran
        self._outcome = Failure(no_response(), ran)
        try:
            await session.within(self._seconds, session.link.commit(call("inbox_verify", ticket)))
        except CommitError as error:
            return Failure(error, ran)
        except Exception as error:
            if ended_transaction(error):
                return Failure(TransactionAbortedError(), ran, ticket, ended=True)
            aborted = sqlstate(error) == IN_FAILED_TRANSACTION
            return Failure(TransactionAbortedError() if aborted else error, ran, ticket)
        return None

    async def _verify(self, failure: Failure) -> Failure:
        """Finds out whether a handler that failed had ended its transaction."""
        session, verify = self._session, call("inbox_verify", failure.ticket)
        self._outcome = failure
        try:
            await session.within(self._seconds, session.link.fetch(verify))
        except Exception as error:
            return replace(failure, ended=ended_transaction(error) or None)
        return replace(failure, ended=False)

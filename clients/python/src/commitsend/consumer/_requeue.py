"""Passes jobs that failed or must wait to the database."""

import itertools

from .._errors import sqlstate
from .._sql import Rows
from ._calls import defer
from ._job import Deferral, Job
from ._parts import Parts
from ._session import Session
from ._state import State

Group = list[tuple[Job, Deferral]]

_UNTRANSLATABLE = "22P05"
# The most requeues in one transaction, which keeps their lane locked.
_REQUEUES_MAX = 64


def next_group(state: State, left: Group) -> Group:
    """Returns the first jobs that can share a transaction without a risk of deadlock."""

    def only_waits(entry: tuple[Job, Deferral]) -> bool:
        job, deferral = entry
        return deferral.error is None and not job.pauses and job.lane == left[0][0].lane

    # On MySQL, a second call could read from the first one's snapshot.
    if state.mysql or not state.has_queue:
        return left[:1]
    return list(itertools.takewhile(only_waits, left[:_REQUEUES_MAX])) or left[:1]


async def requeue(parts: Parts, session: Session, group: Group) -> list[Rows]:
    """Stores the jobs and their stack traces in one transaction. Returns each job's outcome."""
    settings, state = parts.settings, parts.state

    async def attempt(encoding: str) -> list[Rows]:
        calls = [defer(settings, *entry, encoding, state.has_queue) for entry in group]
        for job, deferral in group:
            if state.has_runs and deferral.error is not None:
                calls.append(parts.calls.record_failure(job, deferral.trace, encoding))
        return (await session.transaction(settings.statement_timeout, *calls))[: len(group)]

    try:
        return await attempt("utf-8")
    except Exception as error:
        unencodable = isinstance(error.__cause__ or error, UnicodeError)
        if not unencodable and sqlstate(error) != _UNTRANSLATABLE:
            raise
    return await attempt("ascii")  # The database is not in UTF-8.

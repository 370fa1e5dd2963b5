"""Passes jobs that failed or must wait to the database."""

import itertools

from .._errors import sqlstate
from .._sql import Rows
from ._job import Deferral, Job
from ._parts import Parts
from ._session import Session

Group = list[tuple[Job, Deferral]]

_UNTRANSLATABLE = "22P05"


def next_group(left: Group, size_max: int) -> Group:
    """Returns the first jobs that can share a transaction without a risk of deadlock."""

    def only_waits(entry: tuple[Job, Deferral]) -> bool:
        job, deferral = entry
        return deferral.error is None and not job.pauses and job.lane == left[0][0].lane

    return list(itertools.takewhile(only_waits, left[:size_max])) or left[:1]


async def requeue(parts: Parts, session: Session, group: Group) -> list[Rows]:
    """Stores the jobs and their stack traces in one transaction. Returns each job's outcome."""
    seconds = parts.settings.statement_timeout

    async def attempt(encoding: str) -> list[Rows]:
        calls = parts.calls.requeue(group, encoding)
        return (await session.transaction(seconds, *calls))[: len(group)]

    try:
        return await attempt("utf-8")
    except Exception as error:
        unencodable = isinstance(error.__cause__ or error, UnicodeError)
        if not unencodable and sqlstate(error) != _UNTRANSLATABLE:
            raise
    return await attempt("ascii")  # The database is not in UTF-8.

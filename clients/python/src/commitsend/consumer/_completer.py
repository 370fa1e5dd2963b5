"""Joins the calls that many handlers without a transaction need at the same time."""

import threading
from collections.abc import Callable, Hashable
from contextlib import suppress
from dataclasses import dataclass

from ._calls import Call, text_of
from ._job import Job
from ._runtime import Runtime, Signal
from ._session import PROBE_SECONDS, Session

# Returns a claim or a peek for jobs that were recorded, or were not.
Question = Callable[[list[Job], bool], Call]

# A call takes no further request once it has this many jobs.
_JOBS_MAX = 1024


@dataclass(eq=False)
class _Request:
    question: Question
    jobs: list[Job]
    recorded: bool
    signal: Signal
    letters: str | None = None

    @property
    def group(self) -> Hashable:
        return self.question, self.recorded, self.jobs[0].attempts


class Completer:
    """One session asks in one call for all that were submitted during its previous call."""

    def __init__(self, runtime: Runtime) -> None:
        self._signal = runtime.signal()
        self._lock = threading.Lock()
        self._waiting: list[_Request] = []
        self._asking: list[_Request] = []
        self._finishing = False

    async def ask(self, signal: Signal, question: Question, jobs: list[Job], recorded: bool) -> str:
        """Returns a letter for each job after the commit, or "" if the joint call failed.

        The caller must then make its own call, so that one locked message delays no other.
        """
        request = _Request(question, jobs, recorded, signal)
        with self._lock:
            if self._finishing:
                return ""
            self._waiting.append(request)
            if len(self._waiting) == 1:
                self._signal.set()
        while request.letters is None:
            await signal.wait()
        return request.letters

    def finish(self) -> None:
        """Makes `run` return when no request is left."""
        with self._lock:
            self._finishing = True
        self._signal.set()

    async def run(self, session: Session) -> None:
        self._respond("")  # The previous session may have timed out.
        while not self._finishing or self._waiting:
            if not self._waiting:
                await self._signal.wait()
                continue
            letters = ""
            with suppress(Exception):  # The callers meet the error again, and report it.
                async with session.connection():
                    [rows] = await session.transaction(PROBE_SECONDS, self._next_call())
                letters = text_of(rows)
            self._respond(letters)

    def _next_call(self) -> Call:
        """Takes the oldest request, and the others that fit into its call."""
        jobs: list[Job] = []
        ids: set[object] = set()
        with self._lock:
            waiting, self._waiting = self._waiting, []
            first = waiting[0]
            for request in waiting:
                # A second copy would count as a duplicate, although the first may never commit.
                own = {job.message.id for job in request.jobs}
                if request.group == first.group and len(jobs) < _JOBS_MAX and ids.isdisjoint(own):
                    self._asking.append(request)
                    jobs += request.jobs
                    ids |= own
                else:
                    self._waiting.append(request)
        return first.question(jobs, first.recorded)

    def _respond(self, letters: str) -> None:
        asked, self._asking = self._asking, []
        for request in asked:
            request.letters, letters = letters[: len(request.jobs)], letters[len(request.jobs) :]
            request.signal.set()

"""Drives the source, supervises the sessions, and shuts down."""

import asyncio
import time
from collections.abc import Callable
from contextlib import closing

from ._link import NewLink
from ._maintenance import Maintenance
from ._runtime import Runtime
from ._scheduler import Scheduler
from ._session import PROBE_SECONDS, Session, Work
from ._settings import Settings
from ._source import Feed, Source
from ._state import State
from ._worker import Worker

_WAIT_SECONDS = 0.01
# For a consumer that never reached its database, and has nothing to record.
_GRACE_SECONDS = 1


class Engine:
    """One run of a consumer. `run` blocks its thread, on which no handler runs."""

    def __init__(
        self, settings: Settings, runtime: Runtime, new_link: NewLink, state: State
    ) -> None:
        self._settings = settings
        self._runtime = runtime
        self._new_link = new_link
        self._state = state
        self._scheduler = Scheduler(settings.batch_size)
        self._maintenance = Maintenance(settings, runtime, self._scheduler, state)
        self._worker = Worker(settings, runtime, self._scheduler, state, self._maintenance)
        self._sessions: dict[str, Session] = {}
        self._failure: BaseException | None = None

    def run(self, open_source: Callable[[Feed], Source]) -> None:
        maintenance = self._maintenance
        feed = Feed(self._scheduler, self._state, maintenance.may_subscribe, maintenance.wake)
        try:
            with closing(open_source(feed)) as source:
                self._consume(source)
        except BaseException as error:
            self._failure = self._failure or error
        maintenance.finish(graceful=self._failure is None)
        self._wait(time.monotonic() + (PROBE_SECONDS if maintenance.started else _GRACE_SECONDS))
        self._state.stopped = True
        if self._failure is not None:
            raise self._failure

    def _consume(self, source: Source) -> None:
        self._state.metrics.start()
        self._start("maintenance", self._maintenance.run)
        workers = [f"worker-{number}" for number in range(self._settings.workers)]
        for name in workers:
            self._start(name, self._worker.run)
        try:
            while not self._state.stopping:
                source.poll()
                self._replace_overdue()
        finally:
            self._scheduler.close()
            deadline = time.monotonic() + self._settings.shutdown_timeout
            while running := [name for name in workers if not self._sessions[name].ended]:
                if time.monotonic() >= deadline:
                    self._state.warn(
                        "transactions are still running after shutdown_timeout. Their messages "
                        "will be delivered again"
                    )
                    for name in running:
                        self._end(name)
                    break
                source.poll()
                self._replace_overdue()

    def _wait(self, deadline: float) -> None:
        """Waits for the sessions to end, and ends the rest."""
        while running := [name for name, each in self._sessions.items() if not each.ended]:
            if time.monotonic() >= deadline:
                for name in running:
                    self._end(name)
                return
            time.sleep(_WAIT_SECONDS)

    def _replace_overdue(self) -> None:
        now = time.monotonic()
        for name, session in self._sessions.items():
            if session.abandon(now):
                self._start(name, session.resume, session)

    def _end(self, name: str) -> None:
        async def nothing(_: Session) -> None:
            """The new session only interrupts the old one."""

        self._sessions[name].abandon()
        self._start(name, nothing, self._sessions[name])

    def _start(self, name: str, work: Work, abandoned: Session | None = None) -> None:
        async def take_over(session: Session) -> None:
            if abandoned is not None:
                await session.interrupt(abandoned)
            await work(session)

        async def guarded() -> None:
            try:
                await session.run(take_over)
            except BaseException as error:
                if not session.abandoned:
                    if not isinstance(error, asyncio.CancelledError):
                        self._failure = self._failure or error
                    self._state.stopping = True
            finally:
                session.ended = True

        link = self._new_link(self._settings.schema)
        self._sessions[name] = session = Session(link, self._runtime, self._state, work)
        self._runtime.spawn(name, guarded())

"""Drives the source, supervises the sessions, and shuts down."""

import asyncio
import time
from collections.abc import Callable, Collection
from contextlib import ExitStack, closing
from functools import partial

from ._calls import Calls
from ._completer import Completer
from ._connections import Connections
from ._errors import ConsumerError, describe
from ._link import NewLink
from ._listener import listening
from ._log import log
from ._maintenance import Maintenance
from ._parts import Parts
from ._pool import WAIT_SECONDS
from ._runtime import Runtime
from ._scheduler import Scheduler
from ._session import PROBE_SECONDS, Session, Work
from ._settings import Settings
from ._source import Feed, Source
from ._state import State
from ._worker import Worker

_TICK_SECONDS = 0.02
# For cancelled handlers to clean up, and for a consumer that never reached its database.
_GRACE_SECONDS = 1
_DEFAULT_CONNECTIONS = 8
_MAINTENANCE = "maintenance"


class Engine:
    """One run of a consumer. `run` blocks its thread, on which no handler runs."""

    def __init__(
        self, settings: Settings, runtime: Runtime, new_link: NewLink, state: State
    ) -> None:
        self._settings = settings
        self._runtime = runtime
        self._new_link = partial(new_link, settings.schema)
        self._state = state
        link = self._new_link()
        self._pool, state.mysql = link.pool, link.mysql
        self._pool_size = self._pool.size() if self._pool else None
        self._connections = None if settings.transactional else self._share_connections()
        self._scheduler = scheduler = Scheduler(settings.batch_size, settings.workers)
        self._maintenance = Maintenance(settings, runtime, scheduler, state)
        calls, queue = Calls(settings, state), self._maintenance.queue
        completer, report = Completer(runtime), self._maintenance.report
        self._parts = Parts(settings, state, runtime, calls, scheduler, queue, completer, report)
        self._sessions: dict[str, Session] = {}
        self._supervise_at = 0.0
        self._failure: BaseException | None = None

    def run(self, open_source: Callable[[Feed], Source]) -> None:
        maintenance = self._maintenance
        feed = Feed(self._scheduler, self._state, maintenance.may_subscribe, maintenance.wake)
        try:
            with closing(open_source(feed)) as source, ExitStack() as cleanup:
                self._consume(source, cleanup)
        except BaseException as error:
            self._failure = self._failure or error
        self._parts.completer.finish()
        maintenance.finish(graceful=self._failure is None)
        _wait(self._sessions.values(), PROBE_SECONDS if maintenance.started else _GRACE_SECONDS)
        for name in self._running(self._sessions):
            self._end(name)
        self._state.stopped = True
        self._log_end()
        if self._failure is not None:
            raise self._failure

    def _share_connections(self) -> Connections:
        default = min(self._settings.workers, _DEFAULT_CONNECTIONS)
        if self._pool_size is not None:  # One is for maintenance, and one for the application.
            default = max(min(default, self._pool_size - 2), 1)
        return Connections(self._settings.connections or default, self._new_link)

    def _check_pool_size(self) -> None:
        shared = self._connections
        option, count = (
            ("connections", shared.size) if shared else ("workers", self._settings.workers)
        )
        if self._pool and self._pool_size is not None and count + 1 >= self._pool_size:
            self._state.warn(
                f"it needs {count + 1} connections ({option} + 1), and the connection pool has "
                f"{self._pool_size}, which leaves none for other queries. Hint: raise "
                f"{self._pool.size_settings}, or lower {option}"
            )

    def _consume(self, source: Source, cleanup: ExitStack) -> None:
        self._state.metrics.start()
        self._check_pool_size()
        self._start(_MAINTENANCE, self._maintenance.run)
        if self._connections is not None:
            self._start("completer", partial(self._complete, self._connections))
        workers = [f"worker-{number}" for number in range(self._settings.workers)]
        work = Worker(self._parts).run
        for name in workers:
            self._start(name, work)
        try:
            self._poll_until(source, lambda: self._state.stopping or self._maintenance.started)
            self._listen(cleanup)
            self._poll_until(source, lambda: self._state.stopping)
            if self._failure is None:
                self._maintenance.report_stopping()
        finally:
            self._shut_down(source, workers)

    def _poll_until(self, source: Source, condition: Callable[[], bool]) -> None:
        while not condition():
            source.poll()
            self._supervise()

    def _listen(self, cleanup: ExitStack) -> None:
        settings, state, listen = self._settings, self._state, self._settings.listen
        if listen and self._parts.calls.is_notified and not (settings.has_broker or state.stopping):
            link = self._new_link() if listen is True else listen(settings.schema)
            notifier = None if listen is True else self._new_link
            queue = self._parts.queue
            cleanup.enter_context(listening(link, notifier, self._runtime, settings, queue))

    async def _complete(self, connections: Connections, session: Session) -> None:
        await self._parts.completer.run(session)
        await connections.close(session.signal)

    def _shut_down(self, source: Source, workers: list[str]) -> None:
        self._scheduler.close()
        self._parts.queue.fetch_now()
        deadline = time.monotonic() + self._settings.shutdown_timeout
        self._poll_until(source, lambda: not self._running(workers) or time.monotonic() >= deadline)
        if late := self._running(workers):
            self._state.warn(
                f"cancelling {len(late)} handlers that are still running after shutdown_timeout. "
                "Their messages will be delivered again"
            )
            cancelled = [self._end(name) for name in late]
            _wait([*cancelled, *(self._sessions[name] for name in late)], _GRACE_SECONDS)

    def _supervise(self) -> None:
        """Enforces the deadlines, which a session that waits cannot do itself."""
        if (now := time.monotonic()) < self._supervise_at:
            return
        self._supervise_at = now + _TICK_SECONDS
        self._parts.queue.supervise()
        shared, state = self._connections, self._state
        if self._pool and (error := self._pool.exhaustion()):
            state.pool_exhausted(error)
        elif shared and shared.longest_wait() >= WAIT_SECONDS and state.database_available:
            state.warn_rarely(
                "connections",
                f"the connection pool is exhausted: all {shared.size} shared connections are in "
                "use. Hint: raise connections and your pool's size, or shorten the closing "
                "transaction",
            )
        for name, session in self._sessions.items():
            if session.abandon(now):
                self._start(name, session.resume, session)

    def _running(self, names: Collection[str]) -> list[str]:
        return [name for name in names if not self._sessions[name].ended]

    def _end(self, name: str) -> Session:
        """Abandons a session permanently, and returns it."""

        async def nothing(_: Session) -> None:
            """The new session only interrupts the old one."""

        session = self._sessions[name]
        session.abandon()
        self._start(name, nothing, session)
        return session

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
                    self._state.stop("one of its tasks was cancelled")
            finally:
                session.ended = True

        link, shared = self._new_link(), self._connections
        if name == _MAINTENANCE and shared is not None:
            # The renewal of the leases must not wait for a connection after hundreds of handlers.
            link.keeps_connection, shared = self._pool_size != 1, None
        self._sessions[name] = session = Session(link, shared, self._runtime, self._state, work)
        self._runtime.spawn(name, guarded())

    def _log_end(self) -> None:
        name, error = self._settings.consumer, self._failure
        if error is None:
            log.info('consumer "%s" stopped: %s', name, self._state.stop_cause)
            return
        cause = str(error) if isinstance(error, ConsumerError) else describe(error)
        cause = cause.removeprefix(f'consumer "{name}" stopped: ')
        log.error('consumer "%s" stopped: %s', name, cause)


def _wait(sessions: Collection[Session], seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while not all(each.ended for each in sessions) and time.monotonic() < deadline:
        time.sleep(_TICK_SECONDS)

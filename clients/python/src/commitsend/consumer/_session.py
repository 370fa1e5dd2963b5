"""One thread or task of the consumer, with its connection and its deadline."""

import math
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from types import FrameType, TracebackType
from typing import NoReturn, TypeVar

from .._errors import NoTransactionError, add_hint, is_setup_error
from .._inbox import HandlerKindError
from .._sql import Query, Rows
from . import _cancellation
from ._calls import Call, call
from ._connections import Connections
from ._errors import ConsumerError, describe
from ._link import Link
from ._listener import give_way
from ._runtime import Runtime
from ._state import State
from ._trace import traceback_of

T = TypeVar("T")
Work = Callable[["Session"], Awaitable[None]]

PROBE_SECONDS = 10


class Abandoned(BaseException):
    """Unwinds a session that another one has replaced. Nothing may catch it on the way."""


class Session:
    """Python cannot stop a thread, so a session that misses a deadline is abandoned instead.

    The engine then breaks its connection, and runs its `resume` in a new session.

    A session with `shared` connections borrows one for each transaction. Its own link then
    connects only to end an abandoned session's statement.
    """

    def __init__(
        self, link: Link, shared: Connections | None, runtime: Runtime, state: State, work: Work
    ) -> None:
        self.link = self._own_link = link
        self.cancelled = threading.Event()
        self.signal = runtime.signal()
        self.resume = work
        self.ended = False
        self._shared = shared
        self._runtime = runtime
        self._state = state
        self._lock = threading.Lock()
        self._deadline = math.inf
        self.abandoned = False
        self._interrupted = runtime.signal()
        self._cancel: Callable[[], object] = lambda: None
        self._frames: Callable[[], list[FrameType]] = list
        # Where it was when it was abandoned.
        self.stuck_at: TracebackType | None = None

    async def run(self, work: Work) -> None:
        self._cancel = self._runtime.canceller()
        self._frames = self._runtime.frames()
        _cancellation.current.set(self.cancelled)
        try:
            await work(self)
        except Abandoned:
            await self._interrupted.wait()  # `interrupt` must not meet a connection that closes.
        finally:
            await self.link.close()

    async def within(self, seconds: float, operation: Awaitable[T]) -> T:
        """Awaits `operation`. If that takes too long, the caller never continues."""
        outer = self._deadline
        self._deadline = min(time.monotonic() + seconds, outer)
        try:
            return await operation
        finally:
            with self._lock:
                self._deadline = outer
                if self.abandoned:
                    raise Abandoned

    async def sleep(self, seconds: float) -> None:
        await self.within(math.inf, self._runtime.signal().wait(seconds))

    def retire(self) -> NoReturn:
        """Has the engine replace this session, as after a missed deadline."""
        self.abandon()
        raise Abandoned

    def abandon(self, now: float = math.inf) -> bool:
        """Abandons the session if its deadline is at or before `now`, and returns whether."""
        with self._lock:
            if self._deadline <= now and not self.abandoned:
                self.stuck_at = traceback_of(self._frames())
                self.abandoned = True
                self.cancelled.set()
            return self.abandoned

    async def interrupt(self, abandoned: "Session") -> None:
        """Ends the transaction of an abandoned session."""

        async def interrupt() -> None:
            kill: Query | None = None
            try:
                kill = await abandoned.link.interrupt()
            finally:
                abandoned._interrupted.set()
                abandoned._cancel()
            if kill is not None:
                try:
                    await self.link.begin(call("inbox_check", self._state.consumer))
                    await self.link.run(kill)
                finally:
                    await self.link.close()

        if self._shared is not None and abandoned.link is not abandoned._own_link:
            self._shared.replace()
        with suppress(Exception):  # The server has closed that connection, or is unavailable.
            await self.within(PROBE_SECONDS, interrupt())

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[None]:
        """Makes `link` a shared connection if the session needs one. An error discards it.

        The wait has no deadline of its own, because each borrower has one.
        """
        shared = self._shared
        if shared is None or self.link is not self._own_link:
            yield
            return
        link = await shared.take(self.signal)
        if not self._switch(link):
            shared.put(link)
            raise Abandoned
        link.attach()
        try:
            yield
        except BaseException:
            # A rollback would not show whether the connection still works for the next borrower.
            if not self.abandoned:
                await self.within(PROBE_SECONDS, link.close())
            raise
        finally:
            if self._switch(self._own_link):
                link.detach()
                shared.put(link)

    def _switch(self, link: Link) -> bool:
        """Returns False if the session is abandoned, whose link must stay for `interrupt`."""
        with self._lock:
            if not self.abandoned:
                self.link = link
            return not self.abandoned

    async def transaction(self, seconds: float, first: Call, *more: Call) -> list[Rows]:
        """Commits the calls together and returns their rows. A failure discards the connection."""

        async def transaction() -> list[Rows]:
            try:
                if self._state.lowers_isolation:
                    await self.link.begin(call("read committed"))
                    results = [await self.link.fetch(first)]
                elif more:
                    results = [await self.link.begin(first)]
                else:
                    return [await self.link.commit_one(first)]
                results += [await self.link.fetch(each) for each in more]
                await self.link.commit()
            except Exception:
                await self.link.close()
                raise
            return results

        async with self.connection():
            results = await self.within(seconds, transaction())
        self._state.database_available = True
        return results

    async def rollback(self, seconds: float) -> None:
        try:
            await self.within(seconds, self.link.rollback())
        except Exception:
            await self.within(seconds, self.link.close())

    async def probe(self) -> bool:
        """Returns whether the database works, on this connection or else on a fresh one."""
        check = call("inbox_check", self._state.consumer)
        try:
            async with self.connection():
                with suppress(Exception):
                    await self.transaction(PROBE_SECONDS, check)
                    return True
                await self.transaction(PROBE_SECONDS, check)
        except Exception as error:
            give_way(error)
            self.stop_if_fatal(error)
            self._state.outage(error)
            return False
        return True

    def stop_if_fatal(self, error: Exception) -> None:
        """Raises `ConsumerError` if an error of the consumer's own shows a wrong setup."""
        if is_fatal(error):
            add_hint(error, self.link.schema)
            raise ConsumerError(
                f'consumer "{self._state.consumer}" stopped: {describe(error)}'
            ) from error


def is_fatal(error: Exception) -> bool:
    return isinstance(error, NoTransactionError | HandlerKindError) or is_setup_error(error)


def no_response() -> TimeoutError:
    return TimeoutError("the database did not respond in time")

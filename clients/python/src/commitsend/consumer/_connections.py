"""The few connections that handlers without a transaction share."""

import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from ._link import Link
from ._runtime import Signal


@dataclass(eq=False)
class _Waiter:
    signal: Signal
    since: float
    link: Link | None = None


class Connections:
    """Lends links in the order of the requests. A link connects only when it is first used."""

    def __init__(self, size: int, new_link: Callable[[], Link]) -> None:
        self.size = size
        self._new_link = new_link
        self._lock = threading.Lock()
        self._free = [new_link() for _ in range(size)]
        self._waiters: deque[_Waiter] = deque()

    async def take(self, signal: Signal) -> Link:
        """Waits for a link. Safe to cancel."""
        with self._lock:
            if self._free:
                return self._free.pop()
            self._waiters.append(waiter := _Waiter(signal, time.monotonic()))
        try:
            while waiter.link is None:
                await signal.wait()
        except BaseException:
            with self._lock:
                if waiter.link is None:
                    self._waiters.remove(waiter)
                    raise
            self.put(waiter.link)
            raise
        return waiter.link

    def put(self, link: Link) -> None:
        with self._lock:
            if self._waiters:
                waiter = self._waiters.popleft()
                waiter.link = link
                waiter.signal.set()
            else:
                self._free.append(link)

    def replace(self) -> None:
        """Makes up for a link that an abandoned session keeps."""
        self.put(self._new_link())

    def longest_wait(self) -> float:
        with self._lock:
            return time.monotonic() - self._waiters[0].since if self._waiters else 0

    async def close(self, signal: Signal) -> None:
        """Waits for every link, and closes it."""
        for _ in range(self.size):
            link = await self.take(signal)
            link.attach()
            await link.close()

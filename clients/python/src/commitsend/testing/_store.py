"""What a test outbox needs from its database, or from the fake."""

from contextlib import AbstractAsyncContextManager
from datetime import datetime, timedelta
from typing import NamedTuple, Protocol

from ._message import EnqueuedMessage


class Stored(NamedTuple):
    """A row of the message table."""

    seq: int
    time: datetime
    message: EnqueuedMessage


class Timer(NamedTuple):
    """A row of the timer table."""

    name: str
    fire_at: datetime
    recurs: bool
    message: EnqueuedMessage


class Store(Protocol):
    """Every other method must be called inside `session`."""

    def session(self) -> AbstractAsyncContextManager[object]:
        """Begins a transaction or a savepoint, so that no statement leaves a transaction open."""

    async def now(self) -> datetime:
        """Returns the store's time."""

    async def start(self) -> int:
        """Returns a number that is below that of each later message."""

    async def messages(self, after: int) -> list[Stored]:
        """Returns the later messages in order."""

    async def due_timers(self) -> list[Timer]:
        """Returns the due one-shot timers in the order of their times."""

    async def timer(self, name: str) -> Timer | None:
        """Returns a waiting timer."""

    async def fire(self, timer: Timer, message: EnqueuedMessage) -> None:
        """Enqueues `message`, and deletes `timer` unless it recurs."""

    async def shift(self, duration: timedelta) -> None:
        """Moves timers and dedup windows into the past."""

    async def reset(self) -> None:
        """Deletes messages, timers, dedup keys and the inbox."""

    def draining(self) -> AbstractAsyncContextManager[object]:
        """Surrounds a drain, and keeps the test's objects readable. It needs no `session`."""

    def attempt(self) -> AbstractAsyncContextManager[object]:
        """Yields a handler's `tx`, and rolls back after an error. It needs no `session`."""

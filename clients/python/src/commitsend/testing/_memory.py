"""The fake: an outbox in memory."""

from bisect import bisect_right
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from fnmatch import fnmatchcase
from threading import RLock
from typing import Any, NamedTuple
from uuid import UUID

from .. import _fake, _sql
from .._message import Row
from ._handler import call
from ._message import EnqueuedMessage, from_row
from ._objects import keeping_objects
from ._store import Stored, Timer
from ._transaction import any_transaction, handler_tx


class _Waiting(NamedTuple):
    timer: Timer
    since: datetime
    schedule: tuple[str, str] | None


def active() -> "Memory | None":
    """Returns the fake that receives the package's calls, if any."""
    return _fake.active if isinstance(_fake.active, Memory) else None


class Memory:
    """The tables, and the calls that write them."""

    def __init__(self) -> None:
        self.last = 0
        self._lock = RLock()
        self.clear()

    def clear(self) -> None:
        self.messages: list[Stored] = []
        self.timers: dict[str, _Waiting] = {}
        self.windows: dict[tuple[str, str], tuple[UUID, datetime]] = {}
        self.inbox: set[tuple[object, ...]] = set()

    def checkpoint(self) -> Callable[[], None]:
        """Returns a function that undoes all later calls."""
        saved = self.messages.copy(), self.timers.copy(), self.windows.copy(), self.inbox.copy()

        def restore() -> None:
            self.messages, self.timers, self.windows, self.inbox = saved

        return restore

    @asynccontextmanager
    async def transaction(self, connection: object, is_async: bool) -> AsyncIterator[None]:
        """After an error, undoes the block's calls and what it wrote through `connection`."""
        restore = self.checkpoint()
        try:
            async with any_transaction(connection, is_async):
                yield
        except BaseException:
            restore()
            raise

    def since(self, seq: int) -> list[Stored]:
        return self.messages[bisect_right(self.messages, seq, key=lambda each: each.seq) :]

    def append(self, message: EnqueuedMessage) -> UUID:
        with self._lock:
            self.last += 1
            self.messages.append(Stored(self.last, _now(), message))
        return message.id

    def enqueue(self, rows: Sequence[Row]) -> list[UUID]:
        now = _now()
        return [self.append(from_row(row, now)) for row in rows]

    def enqueue_once(self, row: Row, dedup_key: str, window: timedelta) -> UUID:
        key, now = (row.topic, dedup_key), _now()
        with self._lock:
            if key not in self.windows or self.windows[key][1] <= now:
                self.windows[key] = self.append(from_row(row, now)), now + window
            return self.windows[key][0]

    def set_timer(
        self,
        name: str,
        row: Row,
        due: datetime | timedelta | None,
        schedule: tuple[str, str] | None,
        max_wait: timedelta | None,
    ) -> UUID:
        since = now = _now()
        message = from_row(row, now)
        fire_at = now + due if isinstance(due, timedelta) else (due or now).astimezone(UTC)
        if (old := self.timers.get(name)) is not None and old.schedule == schedule:
            since = old.since
            if schedule is not None:
                message = replace(message, id=old.timer.message.id)
        if max_wait is not None:
            fire_at = min(fire_at, since + max_wait)
        timer = Timer(name, fire_at, schedule is not None, message)
        self.timers[name] = _Waiting(timer, since, schedule)
        return message.id

    def cancel_timer(self, name: str) -> bool:
        return self.timers.pop(name, None) is not None

    def pending_timer(self, name: str) -> EnqueuedMessage | None:
        if (waiting := self.timers.get(name)) is None:
            return None
        return replace(waiting.timer.message, deliver_after=waiting.timer.fire_at)

    def erase(self, subjects: Mapping[str, Any], dry_run: bool) -> dict[str, int]:
        def stays(m: EnqueuedMessage) -> bool:
            in_topics = any(fnmatchcase(m.topic, each) for each in subjects["topics"] or ["*"])
            by_header = any(m.headers.get(n) in texts for n, texts in subjects["headers"].items())
            matches = by_header or m.key in subjects["keys"] or str(m.id) in subjects["ids"]
            return m.tombstone or not (in_topics and matches)

        messages = [each for each in self.messages if stays(each.message)]
        timers = {name: each for name, each in self.timers.items() if stays(each.timer.message)}
        counts = {
            "messages": len(self.messages) - len(messages),
            "timers": len(self.timers) - len(timers),
        }
        if not dry_run:
            self.messages, self.timers = messages, timers
        return counts

    def accept(self, consumer: str, message_id: UUID | str) -> bool:
        entry = tuple(_sql.accept(consumer, message_id, "outbox").params)
        with self._lock:
            is_new = entry not in self.inbox
            self.inbox.add(entry)
        return is_new

    async def apply_once(
        self,
        connection: Any,
        consumer: str,
        message_id: UUID | str,
        handler: Callable[[Any], object],
        is_async: bool,
    ) -> bool:
        async with self.transaction(connection, is_async):
            if is_new := self.accept(consumer, message_id):
                await call(handler, (connection,), is_async, "commitsend.aio.apply_once")
        return is_new


@dataclass
class MemoryStore:
    """A test outbox's view of the fake."""

    memory: Memory
    connection: object
    is_async: bool
    session_options: Mapping[str, Any]

    def session(self) -> AbstractAsyncContextManager[object]:
        return nullcontext()

    async def now(self) -> datetime:
        return _now()

    async def start(self) -> int:
        return self.memory.last

    async def messages(self, after: int) -> list[Stored]:
        return self.memory.since(after)

    async def due_timers(self) -> list[Timer]:
        timers, now = [each.timer for each in self.memory.timers.values()], _now()
        due = [timer for timer in timers if not timer.recurs and timer.fire_at <= now]
        return sorted(due, key=lambda timer: timer.fire_at)

    async def timer(self, name: str) -> Timer | None:
        return self.memory.timers[name].timer if name in self.memory.timers else None

    async def fire(self, timer: Timer, message: EnqueuedMessage) -> None:
        if not timer.recurs:
            self.memory.cancel_timer(timer.name)
        self.memory.append(message)

    async def shift(self, duration: timedelta) -> None:
        memory = self.memory
        for name, (timer, since, schedule) in memory.timers.items():
            earlier = timer._replace(fire_at=timer.fire_at - duration)
            memory.timers[name] = _Waiting(earlier, since - duration, schedule)
        memory.windows = {key: (id, end - duration) for key, (id, end) in memory.windows.items()}

    async def reset(self) -> None:
        self.memory.clear()

    def draining(self) -> AbstractAsyncContextManager[object]:
        return keeping_objects(self.connection, self.is_async)

    @asynccontextmanager
    async def attempt(self) -> AsyncIterator[object]:
        async with (
            self.memory.transaction(self.connection, self.is_async),
            handler_tx(self.connection, self.is_async, self.session_options) as tx,
        ):
            yield tx


def _now() -> datetime:
    return datetime.now(UTC)

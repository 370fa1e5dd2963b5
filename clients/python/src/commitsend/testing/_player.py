"""Plays the relay and the consumers of a test."""

from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any, NamedTuple
from uuid import UUID

from .._follow_up import handling
from .._message import require_text
from .._mysql import uuid7
from .._tracing import trace_context
from ..consumer import ReceivedMessage, RetryAfter, Unavailable
from ._handler import call, delivery
from ._message import EnqueuedMessage, to_received
from ._store import Store, Stored

_MAX_DELIVERIES = 10_000
_BATCH_SIZE = 256


class _CrashError(Exception):
    """Rolls back a handler that has succeeded."""


class _Entry(NamedTuple):
    stored: Stored
    # The total advance when the message was first read. Its times are that much later.
    offset: timedelta

    def is_due(self, virtual_now: datetime) -> bool:
        message, now = self.stored.message, virtual_now - self.offset
        is_expired = message.expires_at is not None and message.expires_at <= now
        return (message.deliver_after or now) <= now and not is_expired


@dataclass
class _Subscriber:
    handler: Callable[[Any, Any], object]
    topics: frozenset[str]
    batch: bool
    transactional: bool
    applied: set[UUID] = field(default_factory=set)
    failures: Counter[UUID] = field(default_factory=Counter)

    def wants(self, entry: _Entry) -> bool:
        message = entry.stored.message
        return message.topic in self.topics and message.id not in self.applied


class Player:
    """The logic of `TestOutbox` and `AsyncTestOutbox`."""

    def __init__(self, store: Store, is_async: bool) -> None:
        self._store = store
        self._is_async = is_async
        self._subscribers: list[_Subscriber] = []
        self._entries: dict[int, _Entry] = {}
        self._start = 0
        self._offset = timedelta(0)

    async def start(self) -> None:
        async with self._store.session():
            self._start = await self._store.start()

    def subscribe(
        self,
        handler: Callable[[Any, Any], object],
        topics: Sequence[str],
        batch: bool,
        transactional: bool,
    ) -> None:
        if not callable(handler):
            raise TypeError("handler must be a function")
        if not topics:
            raise ValueError('subscribe has no topic. Hint: call subscribe(handler, "orders")')
        names = frozenset(require_text("topic", topic) for topic in topics)
        self._subscribers.append(_Subscriber(handler, names, batch, transactional))

    async def enqueued(self) -> list[EnqueuedMessage]:
        async with self._store.session():
            return [entry.stored.message for entry in await self._read(self._start)]

    async def advance(self, duration: timedelta) -> None:
        if not isinstance(duration, timedelta) or duration < timedelta(0):
            raise ValueError(f"duration must be a timedelta of zero or more, not {duration!r}")
        async with self._store.session():
            await self._read(self._start)
            await self._store.shift(duration)
        self._offset += duration

    async def fire_timer(self, name: str) -> None:
        async with self._store.session():
            timer = await self._store.timer(require_text("name", name))
            if timer is None:
                raise LookupError(
                    f'no timer "{name}" is waiting. Hint: it has fired, was cancelled or never set'
                )
            message = timer.message
            if timer.recurs:
                now = await self._store.now() + self._offset
                headers = {**message.headers, "outbox-occurrence": f"{now:%Y-%m-%dT%H:%M:%SZ}"}
                message = replace(message, id=uuid7(), headers=headers)
            await self._store.fire(timer, message)

    async def reset(self) -> None:
        async with self._store.session():
            await self._store.reset()
        self._entries.clear()
        self._offset = timedelta(0)
        for subscriber in self._subscribers:
            subscriber.applied.clear()
            subscriber.failures.clear()

    async def drain(self, twice: bool) -> int:
        async with self._store.draining():
            return await self._drain(twice)

    async def _drain(self, twice: bool) -> int:
        count, position = 0, self._start
        while True:
            async with self._store.session():
                for timer in await self._store.due_timers():
                    await self._store.fire(timer, timer.message)
                entries = await self._read(position)
                now = await self._store.now() + self._offset
            if not entries:
                return count
            position = entries[-1].stored.seq
            for subscriber, batch in self._batches([e for e in entries if e.is_due(now)]):
                if count >= _MAX_DELIVERIES:
                    raise RuntimeError(
                        f"drain stopped after {_MAX_DELIVERIES:,} deliveries, because handlers "
                        "keep enqueueing. Hint: check for a handler that triggers itself"
                    )
                await self._deliver(subscriber, batch, twice)
                count += len(batch)

    async def _read(self, after: int) -> list[_Entry]:
        """Asks the store each time, because the test may have rolled back or erased a message."""
        return [
            self._entries.setdefault(stored.seq, _Entry(stored, self._offset))
            for stored in await self._store.messages(after)
        ]

    def _batches(self, due: list[_Entry]) -> Iterator[tuple[_Subscriber, list[_Entry]]]:
        for index, entry in enumerate(due):
            for subscriber in self._subscribers:
                if not subscriber.wants(entry):
                    continue
                batch = {entry.stored.message.id: entry}
                for later in due[index:] if subscriber.batch else ():
                    if subscriber.wants(later) and len(batch) < _BATCH_SIZE:
                        batch.setdefault(later.stored.message.id, later)
                yield subscriber, list(batch.values())

    async def _deliver(self, subscriber: _Subscriber, batch: list[_Entry], twice: bool) -> None:
        ids = [entry.stored.message.id for entry in batch]
        try:
            if twice:
                await self._attempt(subscriber, batch, crash=True)
            await self._attempt(subscriber, batch, crash=False)
        except Exception as error:
            if not isinstance(error, Unavailable | RetryAfter):
                subscriber.failures.update(ids)
            raise
        subscriber.applied.update(ids)

    async def _attempt(self, subscriber: _Subscriber, batch: list[_Entry], crash: bool) -> None:
        messages: list[ReceivedMessage] = [
            to_received(message, time + offset, subscriber.failures[message.id] + 1)
            for (_, time, message), offset in batch
        ]

        @asynccontextmanager
        async def transaction() -> AsyncIterator[object]:
            # The handler must not see the crash, which it might answer with a compensation.
            with suppress(_CrashError):
                async with self._store.attempt() as tx:
                    yield tx
                    if crash:
                        raise _CrashError
                subscriber.applied.update(message.id for message in messages)

        block = transaction() if subscriber.transactional else delivery(transaction, self._is_async)
        async with block as argument:
            trace = trace_context(messages[0].headers) if len(batch) == 1 else nullcontext()
            with handling(messages), trace:
                given = messages if subscriber.batch else messages[0]
                await call(subscriber.handler, (given, argument), self._is_async)

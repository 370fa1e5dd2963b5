"""Decides when to fetch from the consumer's queue in the database, and how much."""

import heapq
import math
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from .._sql import Rows
from ._calls import Call, call
from ._job import deferred_job
from ._scheduler import Scheduler
from ._settings import Settings
from ._state import State

_CAPACITY_MIN, _CAPACITY_MAX = 256, 4096
_BYTES_MAX = 64 * 2**20
_SOON_SECONDS = 0.01
_IDLE_SECONDS = 0.2
# Well within a lease, which lasts 5 s.
_RENEW_SECONDS = 1
# Further retries wait for the next fetch, so memory does not grow with the failing keys.
_BACKOFFS_MAX = 1024


class Fetch(NamedTuple):
    call: Call
    max_rows: int
    # Read before the call, because a job that ends meanwhile leaves an outdated row.
    held: frozenset[str]


class Queue:
    """One session fetches. Workers call `released`, which wakes it if a fetch is due earlier."""

    def __init__(
        self, settings: Settings, scheduler: Scheduler, state: State, wake: Callable[[], None]
    ) -> None:
        self._settings = settings
        self._scheduler = scheduler
        self._state = state
        self._wake = wake
        in_flight = 0 if settings.batch_size == 1 else settings.workers * settings.batch_size
        self._capacity = min(max(_CAPACITY_MIN, 2 * in_flight), _CAPACITY_MAX)
        self._lock = threading.Lock()
        self._backoffs: list[float] = []  # A heap of the times at which they end.
        self._fetched_at = -math.inf
        self._rows_at = time.monotonic()
        self._pause = 0.0
        self._planned_at = -math.inf

    def release_all(self) -> Call:
        """Returns the call that ends every lease of this process."""
        return call("inbox_fetch", self._settings.consumer, self._state.run, "", 0)

    def plan(self) -> float:
        """Returns the time of the next fetch."""
        with self._lock:
            self._planned_at = self._due_at()
            return self._planned_at

    def released(self, lane_ended: bool, backoffs: list[float]) -> None:
        """Records that a worker has released a batch, and the waits that it chose for its jobs."""
        with self._lock:
            if lane_ended:  # More messages of that key may be waiting.
                self._pause = min(self._pause, _SOON_SECONDS)
            for seconds in backoffs[: _BACKOFFS_MAX - len(self._backoffs)]:
                heapq.heappush(self._backoffs, time.monotonic() + seconds)
            if (due_at := self._due_at()) < self._planned_at:
                self._planned_at = due_at
                self._wake()

    def begin(self) -> Fetch | None:
        """Returns the fetch that is due now, if any."""
        now = time.monotonic()
        with self._lock:
            if now < self._due_at():
                return None
            self._fetched_at, self._pause, self._planned_at = now, _RENEW_SECONDS, -math.inf
            while self._backoffs and self._backoffs[0] <= now:
                heapq.heappop(self._backoffs)
        consumer, room, held = self._settings.consumer, self._room(), self._scheduler.held()
        if self._state.has_queue:
            fetch = call("inbox_fetch", consumer, self._state.run, "".join(held), room)
            return Fetch(fetch, room, held)
        return Fetch(call("inbox_due", consumer), room, held) if room else None

    def end(self, fetch: Fetch, rows: Rows) -> None:
        """Passes the rows of a fetch to the workers."""
        jobs = [job for job in map(deferred_job, rows) if job.lane not in fetch.held]
        if not self._state.has_queue:
            for job in jobs:
                job.limit = 1
        now = time.monotonic()
        with self._lock:
            if jobs:
                self._rows_at = now
            if self._state.has_queue and len(jobs) * 4 >= fetch.max_rows:
                self._pause = 0
            elif not self._settings.has_broker:
                pause = max((now - self._rows_at) / 8, _SOON_SECONDS)
                self._pause = min(self._pause, pause, _IDLE_SECONDS)
        self._scheduler.add(jobs)

    def _due_at(self) -> float:
        if not self._room():
            return self._fetched_at + _RENEW_SECONDS
        return min([self._fetched_at + self._pause, *self._backoffs[:1]])

    def _room(self) -> int:
        """Returns the number of rows to ask for."""
        scheduler, half = self._scheduler, self._capacity // 2
        if scheduler.closed or scheduler.deferred_bytes > _BYTES_MAX:
            return 0
        if (jobs := scheduler.deferred) <= half:
            return self._capacity - jobs
        # A few slow keys must not keep the other workers idle.
        return half if scheduler.deferred_lanes < self._settings.workers else 0

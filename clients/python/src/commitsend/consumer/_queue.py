"""Decides when to fetch from the consumer's queue in the database, and when to give jobs back."""

import heapq
import math
import threading
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from .._sql import Rows
from ._calls import Call, Calls
from ._scheduler import Scheduler
from ._settings import Settings
from ._state import State
from ._window import Window

_BYTES_MAX = 64 * 2**20
_SOON_SECONDS = 0.01
_QUIET_SECONDS = 0.05
_IDLE_SECONDS = 0.2
_LEASE_SECONDS = 5
_RENEW_SECONDS = 1
_GIVE_BACK_SECONDS = 1
# Further retries wait for the next fetch, so memory does not grow with the failing keys.
_BACKOFFS_MAX = 1024


def poll_pause(quiet: float, has_had_rows: bool = True) -> float:
    """Returns the wait before the next poll of a queue that has been quiet for so many seconds."""
    limit = _QUIET_SECONDS + quiet / 1000 if has_had_rows else _IDLE_SECONDS
    return max(min(quiet / 8, limit, _IDLE_SECONDS), _SOON_SECONDS)


class Fetch(NamedTuple):
    call: Call
    max_rows: int
    # Read before the call, because a job that ends meanwhile leaves an outdated row.
    held: frozenset[str]
    began_at: float


class Queue:
    """One session fetches. Workers call `replan`, which wakes it if a fetch is due earlier."""

    def __init__(
        self, settings: Settings, scheduler: Scheduler, state: State, wake: Callable[[], None]
    ) -> None:
        self._settings = settings
        self._scheduler = scheduler
        self._state = state
        self._calls = Calls(settings, state)
        self._wake = wake
        self._window = Window(settings.workers, settings.batch_size)
        self._lock = threading.Lock()
        self._backoffs: list[float] = []  # A heap of the times at which they end.
        self._fetched_at = -math.inf
        self._leased_at: float | None = None  # When the last successful fetch began.
        self._rows_at = time.monotonic()
        self._rows_gap: float | None = None  # Between the last two fetches with rows.
        self._listens = False
        self._pause = 0.0
        self._planned_at = -math.inf

    def plan(self) -> float:
        """Returns the time of the next fetch."""
        with self._lock:
            self._planned_at = self._due_at()
            return self._planned_at

    def replan(self, expects_rows: bool = False, backoffs: Sequence[float] = ()) -> None:
        """Records a notification, or that a worker took or released a batch and chose waits."""
        with self._lock:
            if expects_rows:
                self._pause = min(self._pause, _SOON_SECONDS)
            for seconds in backoffs[: _BACKOFFS_MAX - len(self._backoffs)]:
                heapq.heappush(self._backoffs, time.monotonic() + seconds)
            if (due_at := self._due_at()) < self._planned_at:
                self._planned_at = due_at
                self._wake()

    def set_listening(self, listens: bool) -> None:
        """Makes a fetch due too, because a notification may have been missed."""
        self._listens = listens
        self.replan(expects_rows=True)

    def sample(self, seconds: float) -> None:
        """Records the time that a worker spent on a batch from the queue."""
        with self._lock:
            self._window.sample(seconds)

    def fetch_now(self) -> None:
        """Makes a fetch due, which releases the lanes that the process no longer holds."""
        with self._lock:
            self._fetched_at = -math.inf
        self._wake()

    def supervise(self) -> None:
        """Drops the jobs that have waited too long, or whose leases are lost."""
        with self._lock:
            self._check_leases()
        if self._scheduler.give_back(time.monotonic() - _GIVE_BACK_SECONDS):
            with self._lock:
                self._window.reset()
            self.fetch_now()

    def has_leases(self) -> bool:
        """Returns whether the leases last until the next renewal."""
        since = self._leased_at
        return since is not None and time.monotonic() <= since + _LEASE_SECONDS - _RENEW_SECONDS

    def begin(self) -> Fetch | None:
        """Returns the fetch that is due now, if any."""
        now = time.monotonic()
        with self._lock:
            if now < self._due_at():
                return None
            self._fetched_at, self._pause, self._planned_at = now, _RENEW_SECONDS, -math.inf
            while self._backoffs and self._backoffs[0] <= now:
                heapq.heappop(self._backoffs)
            self._check_leases()
            room, lane_rows = self._room(), self._window.lane_rows
        held = self._scheduler.held()
        fetch = self._calls.fetch(held, room, lane_rows)
        return None if fetch is None else Fetch(fetch, room, held, now)

    def end(self, fetch: Fetch, rows: Rows) -> None:
        """Passes the rows of a fetch to the workers."""
        jobs = [job for job in self._calls.fetched_jobs(rows) if job.lane not in fetch.held]
        now = time.monotonic()
        with self._lock:
            self._check_leases()  # A renewal that comes too late does not restore them.
            self._leased_at = fetch.began_at
            if jobs:
                self._rows_at, self._rows_gap = now, now - self._rows_at
            if self._calls.suggests_more(len(jobs), fetch.max_rows):
                self._pause = 0
            elif not (self._settings.has_broker or self._listens):
                self._pause = min(self._pause, self._poll_pause(now))
        self._scheduler.add(jobs, now)
        if jobs:
            self._state.wake_engine()

    def _poll_pause(self, now: float) -> float:
        """Follows the time between messages, so that a single one starts no burst of polls."""
        gap = max(now - self._rows_at, self._rows_gap or 0)
        return poll_pause(gap, has_had_rows=self._rows_gap is not None)

    def _check_leases(self) -> None:
        """Without a transaction, only its lease keeps a message from running in two processes."""
        if self._settings.transactional or self._leased_at is None:
            return
        if time.monotonic() <= self._leased_at + _LEASE_SECONDS:
            return
        self._leased_at = None
        queued = [job for job in self._scheduler.jobs() if job.deferred]
        lost = []
        for job in queued:
            job.lease_lost = True
            # A job with an outcome to store stays, unless its handler is running again.
            if job.on_revoke or not (job.deferral or job.suspected_commit):
                lost.append(job)
        if lost:
            self._scheduler.drop(lost)
            self._state.warn(
                f"the leases of {len(lost)} messages were not renewed for {_LEASE_SECONDS} s, so "
                "their handlers are cancelled. Hint: check the database, and that no handler "
                "blocks the process"
            )

    def _due_at(self) -> float:
        if not self._room():
            return self._fetched_at + _RENEW_SECONDS
        return min([self._fetched_at + self._pause, *self._backoffs[:1]])

    def _room(self) -> int:
        """Returns the number of rows to ask for."""
        scheduler = self._scheduler
        if scheduler.closed or scheduler.paused or scheduler.deferred_bytes > _BYTES_MAX:
            return 0
        idle = scheduler.idle_workers()
        return self._window.room(scheduler.deferred, scheduler.deferred_batches, idle)

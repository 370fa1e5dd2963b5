"""Hands jobs to workers: in order for each key, and different keys in parallel."""

import heapq
import itertools
import math
import threading
import time
from collections import deque
from collections.abc import Hashable, Iterable
from datetime import datetime

from ._job import Job
from ._runtime import Signal


class Scheduler:
    """A queue (lane) for each key. A lane is ready, sleeping, or part of a running batch.

    Lanes from the broker and from the database wait in two lines, which take turns. So neither
    kind starves the other, and no batch mixes them.
    """

    def __init__(self, batch_size: int = 1) -> None:
        self.closed = False
        # The number of jobs that have ended.
        self.progress = 0
        # The unfinished jobs from the database's queue, and their size.
        self.deferred = 0
        self.deferred_bytes = 0
        self._batch_size = batch_size
        self._lock = threading.Lock()
        self._lanes: dict[Hashable, deque[Job]] = {}
        self._ready: deque[Hashable] = deque()
        self._ready_in_queue: deque[Hashable] = deque()
        self._lines = (self._ready, self._ready_in_queue)
        self._turn = 0
        self._sleeping: list[tuple[float, int, Hashable]] = []
        self._tie_breaker = itertools.count()
        self._running: dict[Job, list[Job]] = {}  # Each batch, by its first job.
        self._exclusive = False
        self._idle: set[Signal] = set()
        self._held: set[str] = set()
        self._finished: list[Job] = []
        self._wanted = math.inf
        self._enough_finished = threading.Event()

    @property
    def deferred_lanes(self) -> int:
        return len(self._held)

    def held(self) -> frozenset[str]:
        """Returns the lanes that have unfinished jobs from the database's queue."""
        with self._lock:
            return frozenset(self._held)

    def add(self, jobs: Iterable[Job]) -> None:
        with self._lock:
            for job in jobs:
                key = job.lane
                if job.deferred:
                    self._held.add(job.queue_lane)
                    self._count(job, 1)
                if key in self._lanes:
                    self._lanes[key].append(job)
                else:
                    self._lanes[key] = deque([job])
                    self._make_ready(key)
            self._wake_one()

    async def take(self, signal: Signal) -> list[Job]:
        """Waits for a batch. Returns an empty one once the scheduler is closed."""
        while True:
            with self._lock:
                self._idle.discard(signal)
                if self.closed:
                    return []
                if batch := self._gather():
                    self._running[batch[0]] = batch
                    self._wake_one()
                    return batch
                self._idle.add(signal)
                wait = self._sleeping[0][0] - time.monotonic() if self._sleeping else None
            await signal.wait(wait)

    def release(self, batch: list[Job], delay: float = 0) -> bool:
        """Ends a running batch. Jobs that are not done return to the heads of their lanes.

        This wakes no worker for a lane that is ready, because the caller takes the next batch.
        Returns whether a lane from the database has run out of jobs that could have continued.
        """
        with self._lock:
            del self._running[batch[0]]
            self._exclusive = False
            for job in reversed(batch):
                if not job.done:
                    self._lanes[job.lane].appendleft(job)
                    continue
                self.progress += 1
                if job.deferred:
                    self._count(job, -1)
                else:
                    self._finished.append(job)
            lane_ended = False
            for key, last in {job.lane: job for job in batch}.items():
                if not self._lanes[key]:
                    del self._lanes[key]
                    if last.deferred:
                        self._held.remove(last.queue_lane)
                        lane_ended = lane_ended or last.advanced
                elif delay:
                    due = time.monotonic() + delay
                    heapq.heappush(self._sleeping, (due, next(self._tie_breaker), key))
                else:
                    self._make_ready(key)
            if len(self._finished) >= self._wanted:
                self._wanted = math.inf
                self._enough_finished.set()
            if delay:  # Every idle worker must recompute how long it waits.
                self._wake_all()
            return lane_ended

    def drop(self, jobs: Iterable[Job]) -> None:
        """Discards jobs from the broker. A running one blocks its lane until its attempt ends."""
        with self._lock:
            for job in jobs:
                job.revoked = True
            for key, lane in self._lanes.items():
                self._lanes[key] = deque(job for job in lane if not job.revoked)

    def drop_followers(self, running: Job) -> None:
        """Discards the deferred jobs after one that keeps waiting in the database."""
        with self._lock:
            lane = self._lanes[running.lane]
            while lane:
                self._count(lane.pop(), -1)

    def wait_finished(self, count: int, timeout: float) -> None:
        """Blocks until `count` jobs can be acknowledged, or the timeout passes."""
        with self._lock:
            if len(self._finished) >= count:
                return
            self._wanted = count
            self._enough_finished.clear()
        self._enough_finished.wait(timeout)

    def take_finished(self) -> list[Job]:
        """Returns the jobs to acknowledge, each once."""
        with self._lock:
            finished, self._finished = self._finished, []
        return [job for job in finished if not job.revoked]

    def oldest(self) -> datetime | None:
        """Returns the time of the oldest unfinished message."""
        with self._lock:
            jobs = itertools.chain(*self._running.values(), *self._lanes.values())
            return min((job.message.time for job in jobs), default=None)

    def close(self) -> None:
        with self._lock:
            self.closed = True
            self._wake_all()

    def _count(self, job: Job, change: int) -> None:
        self.deferred += change
        self.deferred_bytes += change * job.size

    def _make_ready(self, key: Hashable) -> None:
        lane = self._lanes[key]
        # A job that runs alone stalls both lines, so it lets the broker's earlier jobs go first.
        in_queue = lane and lane[0].deferred and not lane[0].alone
        (self._ready_in_queue if in_queue else self._ready).append(key)

    def _gather(self) -> list[Job]:
        while self._sleeping and self._sleeping[0][0] <= time.monotonic():
            self._make_ready(heapq.heappop(self._sleeping)[2])
        for line in (self._turn, 1 - self._turn):
            if batch := self._gather_from(self._lines[line]):
                self._turn = 1 - line
                return batch
            if self._lines[line]:  # Its first job waits to run alone.
                break
        return []

    def _gather_from(self, ready: deque[Hashable]) -> list[Job]:
        batch: list[Job] = []
        limit = self._batch_size
        while ready and len(batch) < limit and not self._exclusive:
            lane = self._lanes[ready[0]]
            while lane and lane[0].revoked:
                lane.popleft()
            if not lane:
                del self._lanes[ready.popleft()]
                continue
            if lane[0].limit <= len(batch) or (lane[0].alone and self._running):
                break
            self._exclusive = lane[0].alone
            ready.popleft()
            while lane and len(batch) < limit and len(batch) < lane[0].limit:
                job = lane.popleft()
                if not job.revoked:
                    batch.append(job)
                    limit = min(limit, job.limit)
        return batch

    def _wake_one(self) -> None:
        if self._idle and any(self._lines):
            self._idle.pop().set()

    def _wake_all(self) -> None:
        while self._idle:
            self._idle.pop().set()

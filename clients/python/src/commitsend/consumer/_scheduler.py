"""Hands messages to workers: one at a time for each key, and different keys in parallel."""

import heapq
import itertools
import threading
import time
from collections import deque
from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from datetime import datetime

from ._received import ReceivedMessage


@dataclass(eq=False)
class Job:
    """One delivery of a message."""

    message: ReceivedMessage
    partition: int = 0
    offset: int = 0
    attempts: int = 0
    # Once set, the job is waiting to be dead-lettered with this error.
    error: str | None = None
    # The source lost the delivery, and the broker will deliver the message again.
    dropped: bool = False

    @property
    def lane(self) -> Hashable:
        return self if self.message.key is None else self.message.key


class Scheduler:
    """A queue (lane) for each key. The head of a lane is either running or in the due heap."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._lanes: dict[Hashable, deque[Job]] = {}
        self._due: list[tuple[float, int, Job]] = []
        self._tie_breaker = itertools.count()
        self._finished: list[Job] = []
        self.closed = threading.Event()

    def add(self, job: Job) -> None:
        with self._changed:
            lane = self._lanes.setdefault(job.lane, deque())
            lane.append(job)
            if len(lane) == 1:
                self._schedule(job, 0)

    def take(self) -> Job | None:
        """Waits for a job that is due. Returns None once the scheduler is closed."""
        with self._changed:
            while not self.closed.is_set():
                wait = self._due[0][0] - time.monotonic() if self._due else None
                if wait is not None and wait <= 0:
                    return heapq.heappop(self._due)[2]
                self._changed.wait(wait)
            return None

    def finish(self, job: Job) -> None:
        """Ends a running job that was applied, skipped or dead-lettered."""
        with self._changed:
            self._finished.append(job)
            self._advance(job)

    def retry(self, job: Job, delay: float) -> None:
        """Returns a running job to the head of its lane, without occupying a worker."""
        with self._changed:
            if job.dropped:
                self._advance(job)
            else:
                self._schedule(job, delay)

    def drop(self, jobs: Iterable[Job]) -> None:
        """Discards jobs. A running one keeps its lane blocked until its attempt ends."""
        with self._changed:
            for job in jobs:
                job.dropped = True
            for key, lane in self._lanes.items():
                self._lanes[key] = deque(job for job in lane if job is lane[0] or not job.dropped)
            heads = [job for _, _, job in self._due if job.dropped]
            self._due = [entry for entry in self._due if not entry[2].dropped]
            heapq.heapify(self._due)
            for job in heads:
                self._advance(job)

    def take_finished(self) -> list[Job]:
        """Returns the jobs to acknowledge, each once."""
        with self._changed:
            finished, self._finished = self._finished, []
            return [job for job in finished if not job.dropped]

    def oldest(self) -> datetime | None:
        """Returns the time of the oldest unfinished message."""
        with self._changed:
            times = (job.message.time for lane in self._lanes.values() for job in lane)
            return min(times, default=None)

    def close(self) -> None:
        with self._changed:
            self.closed.set()
            self._changed.notify_all()

    def _schedule(self, job: Job, delay: float) -> None:
        heapq.heappush(self._due, (time.monotonic() + delay, next(self._tie_breaker), job))
        # Every idle worker must recompute how long it waits.
        self._changed.notify_all()

    def _advance(self, head: Job) -> None:
        lane = self._lanes[head.lane]
        lane.popleft()
        if lane:
            self._schedule(lane[0], 0)
        else:
            del self._lanes[head.lane]

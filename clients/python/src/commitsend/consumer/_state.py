"""What a consumer's threads or tasks know about its health."""

import math
import threading
import time
from contextlib import suppress
from enum import StrEnum
from queue import Empty, SimpleQueue
from uuid import uuid4

from ._errors import PoolExhaustedError, describe
from ._log import log
from ._metrics import Metrics

_REPEAT_SECONDS = 10
# A timeout this soon after the pool was found exhausted is not the database's fault.
_EXHAUSTED_SECONDS = 1
_UNKNOWN_TYPES_MAX = 100


class Health(StrEnum):
    """The result of a consumer's health check."""

    STARTING = "starting"
    RUNNING = "running"
    DATABASE_UNAVAILABLE = "database_unavailable"
    BROKER_UNAVAILABLE = "broker_unavailable"
    STOPPED = "stopped"

    @property
    def healthy(self) -> bool:
        """Whether the consumer is subscribed and the database works."""
        return self is Health.RUNNING


class State:
    def __init__(self, consumer: str) -> None:
        self.consumer = consumer
        self.run = uuid4().hex
        self.metrics = Metrics(consumer)
        # Not an Event, because a signal handler sets it and must not take a lock.
        self.stopping = False
        self.stop_cause = ""
        self.stopped = False
        # The first check of the database has passed, found an outage, or ended the consumer.
        self.checked = threading.Event()
        self.mysql = False
        # A process of this consumer crashed lately, so each attempt is recorded before it begins.
        self.careful = False
        # The schema has `inbox_fetch` and `inbox_requeue`, and this login may call them. Only
        # `Calls` uses this and the next.
        self.has_queue = False
        # The same for `inbox_fetch_lanes` and the functions that came with it.
        self.has_runs = False
        # The connections' isolation level is above the one that the queue's functions need.
        self.lowers_isolation = False
        # The first fetch has returned, or there is nothing to read.
        self.fetched = False
        self.broker_available = True
        # No topic that it should read is missing or forbidden.
        self.topics_available = True
        self.database_available = True
        # The number of unfinished messages in the broker, if known.
        self.waiting: int | None = None
        # The number of records that the broker has deleted unread.
        self.lost = 0
        self._wake_ups: SimpleQueue[None] = SimpleQueue()  # A signal handler may call its `put`.
        self._lock = threading.Lock()
        self._quiet_until: dict[str, float] = {}
        self._exhausted_at = -math.inf
        self._unknown_types: set[str] = set()

    def stop(self, cause: str) -> None:
        self.stop_cause = self.stop_cause or cause
        self.stopping = True
        self.wake_engine()

    def wake_engine(self) -> None:
        """Ends the current or the next `idle`."""
        if self._wake_ups.empty():
            self._wake_ups.put(None)

    def idle(self, seconds: float) -> None:
        with suppress(Empty):
            self._wake_ups.get(timeout=seconds)

    def health(self) -> Health:
        if self.stopped:
            return Health.STOPPED
        if not self.database_available:
            return Health.DATABASE_UNAVAILABLE
        if not (self.broker_available and self.topics_available):
            return Health.BROKER_UNAVAILABLE
        return Health.RUNNING if self.fetched else Health.STARTING

    def outage(self, error: BaseException) -> None:
        """Records that a probe on a fresh connection failed."""
        with self._lock:
            is_new, self.database_available = self.database_available, False
        if is_new:
            self.checked.set()
            self.metrics.count("inbox_outages")
        if isinstance(error, PoolExhaustedError):
            self.pool_exhausted(error)
        elif time.monotonic() > self._exhausted_at + _EXHAUSTED_SECONDS:
            self.warn(f"database unavailable, retrying: {describe(error)}")

    def pool_exhausted(self, error: PoolExhaustedError) -> None:
        self._exhausted_at = time.monotonic()
        self.warn_rarely("pool", str(error))

    def report_search(self, suspect_limit: int) -> None:
        """Logs each step of the search for a message that kills its process."""
        if suspect_limit:
            text = (
                f"messages that ran during a crash are suspects, and run {suspect_limit} at a time"
            )
            self.warn_rarely(text, text, math.inf)

    def report_unknown_type(self, event_type: str) -> None:
        """Explains the default of `on_unknown_type` once for each type."""
        with self._lock:
            if event_type in self._unknown_types or len(self._unknown_types) >= _UNKNOWN_TYPES_MAX:
                return
            self._unknown_types.add(event_type)
        self.warn(
            f'no handler for event type "{event_type}", so its message is retried and its key '
            "waits. Hint: add a handler, or call `ignore` for the type. Set on_unknown_type to "
            '"dead_letter" to dead-letter such messages at once, or to "retry" to keep waiting'
        )

    def warn_rarely(self, subject: str, text: str, pause: float = _REPEAT_SECONDS) -> None:
        """Warns about each subject at most once in `pause` seconds."""
        with self._lock:
            if (now := time.monotonic()) < self._quiet_until.get(subject, -math.inf):
                return
            self._quiet_until[subject] = now + pause
        self.warn(text)

    def warn(self, text: str, error: BaseException | None = None) -> None:
        log.warning('consumer "%s": %s', self.consumer, text, exc_info=error)

"""What a process reports about its handlers, and the database's response (consumer/README.md)."""

import itertools
import json
import threading
import time
from dataclasses import asdict, dataclass

from ._job import Job
from ._log import log
from ._scheduler import Scheduler
from ._settings import Settings
from ._state import State
from ._trace import storable

_REPORT_BYTES = 32 * 1024
_TYPES_MAX = 100
_OLDEST_MAX = 3
_NAME_MAX = 255


@dataclass(slots=True)
class _Totals:
    applied: int = 0
    failed: int = 0
    total_ms: float = 0
    max_ms: float = 0


class Report:
    """Workers count in memory, so that a healthy message causes no write."""

    def __init__(self, settings: Settings, scheduler: Scheduler, state: State) -> None:
        self._settings = settings
        self._scheduler = scheduler
        self._state = state
        self._lock = threading.Lock()
        self._running: dict[Job, float] = {}  # When each handler began, by its first job.
        self._totals: dict[tuple[str, str], _Totals] = {}
        self._sequence: int | None = None
        self._warnings: list[str] = []

    def begin(self, jobs: list[Job]) -> None:
        with self._lock:
            self._running[jobs[0]] = time.monotonic()

    def end(self, jobs: list[Job]) -> None:
        """Divides a handler's time among its jobs."""
        with self._lock:
            began_at = self._running.pop(jobs[0], None) if jobs else None
        if began_at is not None:
            share = (time.monotonic() - began_at) * 1000 / len(jobs)
            for job in jobs:
                job.handler_ms = share

    def count(self, jobs: list[Job], *, applied: bool) -> None:
        with self._lock:
            for job in jobs:
                key = job.message.topic[:_NAME_MAX], event_type(job)
                if key not in self._totals and len(self._totals) < _TYPES_MAX:
                    self._totals[key] = _Totals()
                if (totals := self._totals.get(key)) is not None:
                    totals.applied += applied
                    totals.failed += not applied
                    totals.total_ms += job.handler_ms
                    totals.max_ms = max(totals.max_ms, job.handler_ms)

    def to_json(self) -> str:
        topics = list(self._settings.topics)
        with self._lock:
            types, oldest, running = self._types(), self._oldest(), len(self._running)
        fields = {
            "source": self._settings.source_kind,
            "topics": topics,
            "start": self._settings.start,
            "workers": self._settings.workers,
            "running": running,
            "oldest": oldest,
            "sequence": self._sequence,
            "types": types,
        }
        while len(text := json.dumps(fields, separators=(",", ":"))) > _REPORT_BYTES:
            if types:
                del types[len(types) * 3 // 4 :]
            else:
                topics.clear()  # A part of the list would cause warnings about the rest.
        return text

    def apply_response(self, text: str) -> None:
        response = json.loads(text)
        self._sequence, warnings = response["sequence"], response["warnings"]
        if self._state.stopping:  # The next process and `outbox status` report the same.
            return
        for warning in warnings:
            if warning not in self._warnings:
                log.warning("%s", warning)
        self._warnings = warnings
        if (paused := bool(response["paused"])) != self._scheduler.paused:
            self._scheduler.set_paused(paused)
            if paused:
                hint = "Hint: continue it with `outbox resume`"
                log.warning('consumer "%s" is paused. %s', self._settings.consumer, hint)
            else:
                log.info('consumer "%s" is resumed', self._settings.consumer)

    def _types(self) -> list[dict[str, object]]:
        return [
            {
                "topic": storable(topic),
                "type": storable(name),
                **{field: round(value) for field, value in asdict(totals).items()},
            }
            for (topic, name), totals in self._totals.items()
        ]

    def _oldest(self) -> list[dict[str, object]]:
        return [
            {
                "id": str(job.message.id),
                "type": storable(event_type(job)),
                "ms": round((time.monotonic() - began_at) * 1000),
            }
            for job, began_at in itertools.islice(self._running.items(), _OLDEST_MAX)
        ]


def event_type(job: Job) -> str:
    """Returns the type as the database stores it, which is "" for a message without one."""
    return "" if job.message.type == job.message.topic else job.message.type[:_NAME_MAX]

"""A consumer's validated options. Durations are in seconds."""

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from ._received import DeadLetter, ReceivedMessage


@dataclass(frozen=True)
class Settings:
    consumer: str
    schema: str
    instance: str
    has_broker: bool
    handler: Callable[[list[ReceivedMessage], Any], object]
    on_dead_letter: Callable[[DeadLetter], object] | None
    workers: int
    batch_size: int
    max_attempts: int
    max_pending: int
    block_key: bool
    initial_backoff: float
    max_backoff: float
    handler_timeout: float
    report_interval: float
    inbox_retention: float | None
    shutdown_timeout: float


def backoff(failures: int, initial: float = 0.1, maximum: float = 5) -> float:
    """Returns the seconds to wait after N consecutive failures: doubling, with jitter."""
    return min(initial * 2.0 ** min(failures - 1, 64), maximum) * random.uniform(0.75, 1)

"""A consumer's validated options. Durations are in seconds."""

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._received import DeadLetter, ReceivedMessage

if TYPE_CHECKING:
    from ._link import NewLink

_SLACK_SECONDS = 60


@dataclass(frozen=True)
class Settings:
    consumer: str
    schema: str
    instance: str
    # "inbox", "kafka" or "rabbitmq".
    source_kind: str
    topics: tuple[str, ...]
    # Where a new consumer of Kafka starts: "beginning" or "now". None if it is neither.
    start: str | None
    handler: Callable[[list[ReceivedMessage], Any], object]
    on_dead_letter: Callable[[DeadLetter], object] | None
    transactional: bool
    # None keeps the level of the connection.
    isolation: str | None
    workers: int
    # None leaves the number to the engine, which knows the pool.
    connections: int | None
    # Whether to listen for notifications, or the database to listen on.
    listen: "bool | NewLink"
    batch_size: int
    max_attempts: int
    max_pending: int
    block_key: bool
    retries_unknown_type: bool
    # The user has not set `on_unknown_type`, and may not expect a key to wait.
    explains_unknown_type: bool
    initial_backoff: float
    max_backoff: float
    handler_timeout: float
    report_interval: float
    inbox_retention: float | None
    shutdown_timeout: float

    @property
    def has_broker(self) -> bool:
        return self.source_kind != "inbox"

    @property
    def statement_timeout(self) -> float:
        """A worker's statement may wait for another handler's locks, so it gets more time."""
        return self.handler_timeout + _SLACK_SECONDS


def backoff(failures: int, initial: float = 0.1, maximum: float = 5) -> float:
    """Returns the seconds to wait after N consecutive failures: doubling, with jitter."""
    return min(initial * 2.0 ** min(failures - 1, 64), maximum) * random.uniform(0.75, 1)

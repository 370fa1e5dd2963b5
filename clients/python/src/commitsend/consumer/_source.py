"""What the consumer needs from a broker."""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from ._scheduler import Scheduler
from ._state import State
from ._url import BrokerUrl

POLL_SECONDS = 0.05
_IDLE_SECONDS = 1
# The most messages that one poll passes to the scheduler.
CHUNK = 256


@dataclass(frozen=True)
class Subscription:
    consumer: str
    url: BrokerUrl
    names: Sequence[str]
    id_header: str | None
    max_pending: int
    client_config: Mapping[str, Any] = field(repr=False)

    @property
    def start(self) -> str | None:
        """Where a new Kafka group starts: "beginning" or "now". None if it is neither."""
        policy = str(self.client_config.get("auto.offset.reset", "earliest")).lower()
        if policy in ("earliest", "smallest", "beginning"):
            return "beginning"
        return "now" if policy in ("latest", "largest", "end") else None


@dataclass(frozen=True)
class Feed:
    """The rest of the consumer, as a source sees it."""

    scheduler: Scheduler
    state: State
    # A source calls this before each subscription, until it returns True.
    may_subscribe: Callable[[], bool]
    # Sends the count of lost records without waiting for the next report.
    report_loss: Callable[[], None]


class Source(Protocol):
    """Feeds a scheduler and acknowledges its finished jobs. One thread calls the methods."""

    def poll(self) -> None:
        """Acknowledges, fetches and sends heartbeats. Survives a broker outage.

        Fetches nothing more once the scheduler is closed.
        """

    def close(self) -> None:
        """Acknowledges what has finished and disconnects."""


class NoBroker:
    """The source of a consumer that reads only its queue, which `Maintenance` fetches."""

    def __init__(self, feed: Feed) -> None:
        self._feed = feed

    def poll(self) -> None:
        """The engine checks the deadlines after each call. Only those of jobs can be short."""
        if self._feed.scheduler.deferred or self._feed.state.stopping:
            time.sleep(POLL_SECONDS)
        else:
            self._feed.state.idle(_IDLE_SECONDS)

    def close(self) -> None:
        pass

"""What the consumer needs from a broker."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from ._url import BrokerUrl

POLL_SECONDS = 0.05


@dataclass(frozen=True)
class Subscription:
    consumer: str
    url: BrokerUrl
    names: Sequence[str]
    id_header: str | None
    max_pending: int
    client_config: Mapping[str, Any] = field(repr=False)


class Source(Protocol):
    """Feeds a scheduler and acknowledges its finished jobs. One thread calls the methods."""

    # The number of unfinished messages in the broker, if known. Other threads read it.
    waiting: int | None

    def poll(self) -> None:
        """Acknowledges, fetches and sends heartbeats. Survives a broker outage.

        Fetches nothing more once the scheduler is closed.
        """

    def close(self) -> None:
        """Acknowledges what has finished and disconnects."""

"""The message that a handler receives."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from .._envelope import TYPE
from ._errors import Permanent, stable_text
from ._numbers import OnInexactNumber, check_numbers, require_policy

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, kw_only=True, slots=True)
class ReceivedMessage:
    """A message from the broker, without its envelope.

    Attributes:
        id: The ID by which the inbox recognizes a duplicate.
        topic: The Kafka topic, or without a broker the outbox topic. From RabbitMQ, the outbox
            topic or else the routing key.
        payload: The body.
        key: The key, if any.
        content_type: The media type, if the message has one.
        headers: The headers as text. Invalid UTF-8 is replaced, and a null value is "".
        raw_headers: The headers as pairs. Straight from a broker, they are all that its client
            returned, including the envelope's. After a wait in the database, the values are `bytes`
            or None. A message that the relay put into a queue in the database has only those of
            `headers`. One that a repair such as `outbox retry` or a Rust consumer put there has
            none, so prefer `headers`.
        time: When the message was enqueued, or else published, or else received.
        attempt: The number of this attempt, from 1.
        tombstone: Whether the message is a tombstone. Its payload is then empty.
    """

    id: UUID
    topic: str
    payload: bytes
    key: bytes | None = None
    content_type: str | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    raw_headers: Sequence[tuple[str | bytes, object]] = ()
    time: datetime = field(default_factory=lambda: datetime.now(UTC))
    attempt: int = 1
    tombstone: bool = False

    @property
    def type(self) -> str:
        """The event type: the header `ce_type`, or else the topic."""
        return self.headers.get(TYPE) or self.topic

    @property
    def key_text(self) -> str | None:
        """The key as text. Invalid UTF-8 is replaced."""
        return None if self.key is None else self.key.decode(errors="replace")

    def json(self, *, decimal: bool = False, on_inexact_number: OnInexactNumber = "warn") -> Any:
        """Returns the payload decoded as JSON.

        Args:
            decimal: Return each number with a fraction or an exponent as a `Decimal`.
            on_inexact_number: What happens if a `float` cannot hold a number's digits. "warn"
                rounds it and logs one warning for each event type, "round" only rounds it, and
                "fail" raises `Permanent`.

        Raises:
            Permanent: The payload is not JSON.
        """
        require_policy(on_inexact_number)
        try:
            value = json.loads(self.payload, parse_float=Decimal if decimal else None)
        except (ValueError, ArithmeticError, RecursionError) as error:
            raise Permanent(f"the payload is not valid JSON: {stable_text(error)}") from error
        if not decimal:
            check_numbers(self.type, self.payload, value, on_inexact_number)
        return value


@dataclass(frozen=True, kw_only=True, slots=True)
class DeadLetter:
    """What the callback `on_dead_letter` receives.

    Attributes:
        message: The message.
        attempts: The attempts that it used.
        error: The error, as the dead letter stores it.
    """

    message: ReceivedMessage
    attempts: int
    error: str


def broker_time(seconds: float | None) -> datetime:
    """Returns a broker's timestamp, or the current time if it is missing or out of range."""
    if seconds is not None and seconds >= 0:
        try:
            return EPOCH + timedelta(seconds=seconds)
        except OverflowError:
            pass
    return datetime.now(UTC)

"""A message as a test sees it in the outbox, and as its handler then receives it."""

import json
from base64 import b64decode
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import UUID

from .._envelope import KEY_ENCODING, TOMBSTONE, TYPE
from .._message import Row
from .._mysql import id_of
from .._sql import Rows
from ..consumer import ReceivedMessage

# The relay writes these from the message's own fields.
_UNPUBLISHED = ("ce_id", "ce_time", "ce_specversion", "ce_expirytime", "content-type")


@dataclass(frozen=True, kw_only=True)
class EnqueuedMessage:
    """A message as the outbox stores it. A binary key is in base64."""

    id: UUID
    topic: str
    key: str | None
    payload: bytes
    content_type: str
    headers: Mapping[str, str]
    deliver_after: datetime | None
    expires_at: datetime | None

    @property
    def type(self) -> str:
        """The event type: the header `ce_type`, or else the topic."""
        return self.headers.get(TYPE) or self.topic

    @property
    def tombstone(self) -> bool:
        """Whether the message is a Kafka tombstone."""
        return self.headers.get(TOMBSTONE) == "true"

    def json(self) -> Any:
        """Returns the payload decoded as JSON."""
        return json.loads(self.payload)


def _from_mysql(
    id: bytes,
    topic: bytes,
    key: bytes | None,
    payload: bytes,
    content_type: bytes | None,
    headers: bytes | None,
    *times: datetime | None,
) -> tuple[object, ...]:
    """Converts a row to the types of PostgreSQL's."""
    media_type = (content_type or b"application/json").decode()
    aware = (time and time.replace(tzinfo=UTC) for time in times)
    return id.hex(), topic.decode(), key and key.decode(), payload, media_type, headers, *aware


def to_messages(mysql: bool, rows: Rows) -> Iterator[EnqueuedMessage]:
    """Converts rows whose columns are the fields of `EnqueuedMessage`."""
    if mysql:
        rows = [_from_mysql(*row) for row in rows]
    for id, topic, key, payload, content_type, headers, deliver_after, expires_at in rows:
        yield EnqueuedMessage(
            id=UUID(id),
            topic=topic,
            key=key,
            payload=bytes(payload),
            content_type=content_type,
            headers=json.loads(headers or "{}"),
            deliver_after=deliver_after,
            expires_at=expires_at,
        )


def from_row(row: Row, now: datetime) -> EnqueuedMessage:
    """Returns what an enqueue of `row` would store."""

    def instant(absolute: str | None, seconds: float | None) -> datetime | None:
        if seconds is not None:
            return now + timedelta(seconds=seconds)
        return None if absolute is None else datetime.fromisoformat(absolute)

    return EnqueuedMessage(
        id=id_of(row),
        topic=row.topic,
        key=row.key,
        payload=row.payload,
        content_type=row.content_type,
        headers=json.loads(row.headers),
        deliver_after=instant(row.deliver_after, row.delay),
        expires_at=instant(row.expires_at, row.expires_in),
    )


def to_received(message: EnqueuedMessage, time: datetime, attempt: int) -> ReceivedMessage:
    """Returns what a consumer would pass to its handler."""
    headers = {name: text for name, text in message.headers.items() if name not in _UNPUBLISHED}
    if headers.get(TYPE) == message.topic:
        del headers[TYPE]
    key = None if message.key is None else message.key.encode()
    return ReceivedMessage(
        id=message.id,
        topic=message.topic,
        payload=message.payload,
        key=b64decode(key) if key and headers.get(KEY_ENCODING) == "base64" else key,
        content_type=message.content_type,
        headers=headers,
        raw_headers=[(name, text.encode()) for name, text in headers.items()],
        time=time,
        attempt=attempt,
        tombstone=message.tombstone,
    )

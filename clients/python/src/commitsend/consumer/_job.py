"""One delivery of a message, and the form in which the database keeps it."""

import json
import math
import sys
from base64 import b64decode, b64encode
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any
from uuid import UUID

from .._envelope import to_text
from ._errors import describe
from ._received import ReceivedMessage

# The digits of a reference.
_ID, _LANE = slice(0, 32), slice(64, 96)

# What all jobs of a batch have in common: the suspect limit, whether they come from the queue, and
# whether they have a deferral.
Kind = tuple[int, bool, bool]
ORDINARY: Kind = (0, False, False)


@dataclass(frozen=True)
class Deferral:
    """Why a job goes to `inbox_requeue`. Without an error, it only waits for its turn."""

    error: str | None = None
    # The wait in seconds. None makes the error permanent, or without an attempt lets the database
    # choose the wait.
    retry: float | None = None
    ticket: str | None = None
    uses_attempt: bool = True
    # Whether this process fetches as soon as the wait ends. Otherwise another may be first.
    plans_fetch: bool = True
    trace: str | None = None


@dataclass(eq=False, slots=True)
class Job:
    """One delivery of a message, from the broker or from the queue in the database."""

    message: ReceivedMessage
    partition: int = 0
    offset: int = 0
    # The Kafka timestamp, in milliseconds, of a record whose ID comes from its position.
    position_time: int | None = None
    # The failed attempts of a job from the queue. None for a job from the broker.
    attempts: int | None = None
    alone: bool = False
    # It was running during a crash. At most this many jobs with this limit run at once. 0 is none.
    suspect_limit: int = 0
    # A worker has had it, so it may know more than the database does.
    taken: bool = False
    # When a claim first found earlier messages of its key in the queue.
    held_up_at: float = math.inf
    # Empty until the job's first attempt, which settles the ID.
    reference: str = ""
    # The size of the largest batch that may contain the job.
    limit: int = sys.maxsize
    # Once set, this is the only step left.
    deferral: Deferral | None = None
    # An earlier attempt whose handler may have committed. It matters if the job is a duplicate.
    suspected_commit: Deferral | None = None
    # Failures that used no attempt.
    pauses: int = 0
    # Its share of the time that its last handler took.
    handler_ms: float = 0
    done: bool = False
    # It was applied or dead-lettered, so the next message of its lane may run.
    advanced: bool = False
    # The bytes of a job from the queue.
    size: int = 0
    # Its partition, channel or lease is lost, and the message will be delivered again.
    revoked: bool = False
    lease_lost: bool = False  # No later fetch restores it, so the handler must not run.
    # Cancels its running handler. It must not block.
    on_revoke: Callable[[], None] | None = None

    @property
    def deferred(self) -> bool:
        return self.attempts is not None

    @property
    def queue_lane(self) -> str:
        """The lane as the database names it."""
        return self.reference[_LANE]

    @property
    def lane(self) -> Hashable:
        if self.attempts is not None:
            return self.reference[_LANE]
        return self if self.message.key is None else self.message.key

    @property
    def kind(self) -> Kind:
        if self.deferral is not None:
            return 0, self.attempts is not None, True
        return self.suspect_limit, self.attempts is not None, False

    def revoke(self) -> None:
        self.revoked = True
        if (cancel := self.on_revoke) is not None:
            cancel()


def reference(consumer: str, message: ReceivedMessage) -> str:
    """Returns the 96 hex digits that name a delivery: its ID, its copy and its lane."""
    redelivery = message.headers.get("outbox-redelivery", "")
    redrive = message.headers.get("outbox-redrive", "")
    if redrive.partition(" ")[2] != consumer:
        redrive = ""
    copy = sha256(message.payload)
    copy.update(f"\n{redelivery}\n{redrive}".encode())
    id = message.id.hex
    lane = id if message.key is None else sha256(message.key).hexdigest()[:32]
    return id + copy.hexdigest()[:32] + lane


def envelope(message: ReceivedMessage) -> bytes:
    """Returns what a deferred message needs besides its ID, key and payload."""

    def encode(value: object) -> str | None:
        if value is not None and not isinstance(value, bytes):
            text = to_text(value)
            value = None if text is None else text.encode(errors="replace")
        return None if value is None else b64encode(value).decode()

    fields = {
        "topic": message.topic,
        "content_type": message.content_type,
        "headers": dict(message.headers),
        "raw_headers": [[to_text(name), encode(value)] for name, value in message.raw_headers],
        "time": message.time.isoformat(),
        "tombstone": message.tombstone,
    }
    return json.dumps(fields, ensure_ascii=False).encode(errors="replace")


def deferred_job(row: Sequence[Any]) -> Job:
    """Converts a row of the queue, whatever its envelope contains."""
    named, attempts, alone, partition, offset, key, payload, stored = row
    named = to_text(named) or ""
    deferral = None
    try:
        fields = _open(bytes(stored))
    except (ValueError, TypeError, KeyError, OverflowError, RecursionError) as error:
        fields = {"topic": ""}
        deferral = Deferral(f"cannot read the deferred message's envelope: {describe(error)}")
    message = ReceivedMessage(
        id=UUID(named[_ID]),
        key=None if key is None else bytes(key),
        payload=bytes(payload),
        attempt=attempts + 1,
        **fields,
    )
    return Job(
        message,
        partition,
        offset,
        attempts=attempts,
        alone=bool(alone),
        reference=named,
        limit=1 if attempts or alone or deferral else sys.maxsize,
        deferral=deferral,
        size=len(message.payload) + len(stored),
    )


def _open(stored: bytes) -> dict[str, Any]:
    fields = json.loads(stored)
    topic, headers = fields["topic"], dict(fields["headers"])
    content_type = fields.get("content_type")
    if not all(isinstance(each, str) for each in (topic, content_type or "", *headers.values())):
        raise TypeError("the topic, the content type and the headers must be strings")
    raw = fields.get("raw_headers") or ()
    return {
        "topic": topic,
        "content_type": content_type,
        "headers": headers,
        "raw_headers": [(name, None if text is None else b64decode(text)) for name, text in raw],
        "time": datetime.fromisoformat(fields["time"]).astimezone(UTC),
        "tombstone": bool(fields.get("tombstone")),
    }

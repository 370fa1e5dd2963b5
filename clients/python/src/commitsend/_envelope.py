"""Reads the CloudEvents envelope that the relay puts around a message."""

import base64
import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any
from uuid import UUID

KAFKA_PREFIX = "ce_"
AMQP_PREFIX = "cloudEvents:"
TOMBSTONE = "outbox-tombstone"
KEY_ENCODING = "outbox-key-encoding"
TYPE = "ce_type"

RawHeaders = Mapping[Any, object] | Iterable[tuple[Any, object]]

_STRUCTURED = "application/cloudevents+json"
_HYPHENATED = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
# The forms that the Rust consumer accepts. `UUID()` alone accepts more.
_UUID = re.compile(
    rf"[0-9a-f]{{32}}|(?-i:urn:uuid:)?{_HYPHENATED}|\{{{_HYPHENATED}\}}", re.IGNORECASE | re.ASCII
)
_PUNCTUATION = re.compile(r"[ \t\r\n]*([{}:,])[ \t\r\n]*")


def parse_uuid(text: str | None) -> UUID | None:
    """Returns the UUID that `text` spells, if any."""
    return UUID(text) if text is not None and _UUID.fullmatch(text) else None


def parse_id(text: str | None) -> UUID | None:
    """Returns the message ID that `text` spells. The nil UUID is none, but a placeholder."""
    parsed = parse_uuid(text)
    return parsed if parsed is not None and parsed.int else None


def require_uuid(name: str, value: object) -> UUID:
    """Returns `value`, a UUID or its text, as a UUID."""
    if isinstance(value, UUID):
        return value
    if not isinstance(value, str):
        raise TypeError(f"{name} must be a UUID or a str, not {type(value).__name__}")
    if (parsed := parse_uuid(value)) is None:
        raise ValueError(f"{name} is not a UUID: {value!r}")
    return parsed


def to_text(value: object) -> str | None:
    """Returns a header name or value as text, or None for an AMQP array or table."""
    match value:
        case None:
            return ""
        case bytes() | bytearray():
            return value.decode(errors="replace")
        case bool():
            return str(value).lower()
        case datetime():
            return str(int(value.replace(tzinfo=value.tzinfo or UTC).timestamp()))
        case list() | dict():
            return None
    return str(value)


def text_headers(headers: RawHeaders | None) -> dict[str, str]:
    """Returns a broker client's headers as text. The last value of a repeated name wins."""
    pairs = headers.items() if isinstance(headers, Mapping) else headers or ()
    texts = {}
    for name, value in pairs:
        if type(name) is str and type(value) is bytes:  # Kafka's, which must be fast.
            texts[name] = value.decode(errors="replace")
        elif (key := to_text(name)) is not None and (text := to_text(value)) is not None:
            texts[key] = text
    return texts


def message_id(headers: RawHeaders | None, *, id_header: str | None = None) -> UUID | None:
    """Returns the outbox message ID in the headers of a Kafka or RabbitMQ message, if any.

    Args:
        headers: A mapping or a list of pairs, as the broker client returns it.
        id_header: Another header to try first, such as "id" for Debezium's format.
    """
    texts = text_headers(headers)
    names = (id_header, f"{KAFKA_PREFIX}id", f"{AMQP_PREFIX}id")
    return next((found for name in names if name and (found := parse_id(texts.get(name)))), None)


@dataclass
class Opened:
    """A message without its envelope. Attributes that the envelope lacks are None."""

    payload: bytes
    content_type: str | None
    headers: dict[str, str] = field(default_factory=dict)
    id: UUID | None = None
    topic: str | None = None
    key: str | None = None
    time: datetime | None = None


def open_envelope(
    headers: Mapping[str, str],
    content_type: str | None,
    payload: bytes,
    prefix: str,
    topic: str | None = None,
) -> Opened:
    """Opens a message in binary or structured format.

    `prefix` marks attribute headers. `topic` is the message's topic, if that is not the envelope's.
    """
    opened = Opened(payload, content_type)
    for name, value in headers.items():
        if name.startswith(prefix):
            _set_attribute(opened, name.removeprefix(prefix), value)
        else:
            opened.headers[name] = value
    if content_type is not None and content_type.startswith(_STRUCTURED):
        # A malformed document stays the payload, so that a dead letter shows it.
        with suppress(ValueError, RecursionError):
            _open_document(opened)
    # The type defaults to the topic, so it must stay a header if the relay renamed the topic.
    implied_type = opened.topic if topic in (None, opened.topic) else None
    for name, default in ((TYPE, implied_type), ("ce_source", "outbox")):
        if opened.headers.get(name) == default:
            opened.headers.pop(name, None)
    return opened


def _set_attribute(opened: Opened, name: str, value: str) -> None:
    match name:
        case "id" if parsed := parse_id(value):
            opened.id = opened.id or parsed
        case "time" if time := _parse_time(value):
            opened.time = time
        case "topic":
            opened.topic = value
        case "partitionkey":
            opened.key = value
        case "specversion":
            pass
        case _:
            opened.headers[f"ce_{name}"] = value


def _parse_time(text: str) -> datetime | None:
    try:
        time = datetime.fromisoformat(text)
        return time.astimezone(UTC) if time.tzinfo else None
    except ValueError, OverflowError:
        return None


def _open_document(opened: Opened) -> None:
    members = _members(opened.payload.decode())
    data = members.pop("data", None)
    texts = {
        name: json.loads(source) if source.startswith('"') else source
        for name, source in members.items()
        if source != "null"
    }
    encoded = texts.pop("data_base64", "")
    opened.payload = base64.b64decode(encoded, validate=True) if data is None else data.encode()
    opened.content_type = texts.pop("datacontenttype", None)
    for name, value in texts.items():
        _set_attribute(opened, name, value)


def _members(document: str) -> dict[str, str]:
    """Returns the source text of each member of a JSON object, so `data` keeps its bytes."""
    decoder = json.JSONDecoder(parse_int=str)
    members: dict[str, str] = {}

    def expect(allowed: str, at: int) -> tuple[str, int]:
        found = _PUNCTUATION.match(document, at)
        if found is None or found[1] not in allowed:
            raise ValueError("not a JSON object")
        return found[1], found.end()

    mark, at = expect("{", 0)
    while mark != "}":
        name, at = decoder.raw_decode(document, at)
        _, start = expect(":", at)
        _, end = decoder.raw_decode(document, start)
        members[str(name)] = document[start:end]
        mark, at = expect(",}", end)
    if at != len(document):
        raise ValueError("text after the JSON object")
    return members

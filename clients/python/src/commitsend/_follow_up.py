"""Keeps a handled message's control headers off the messages that its handler enqueues."""

import json
from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Protocol

from ._envelope import KEY_ENCODING, TOMBSTONE, TYPE

_OF_PAYLOAD = (TYPE, TOMBSTONE)
_OF_KEY = (KEY_ENCODING, "outbox-key-type")
_OF_DELIVERY = (
    "outbox-redelivery",
    "outbox-redrive",
    "outbox-store",
    "outbox-blocks-key",
    "outbox-occurrence",
)
_CONTROL = frozenset((*_OF_PAYLOAD, *_OF_KEY, *_OF_DELIVERY))


class Handled(Protocol):
    """The part of a received message that its control headers describe."""

    @property
    def headers(self) -> Mapping[str, str]: ...

    @property
    def payload(self) -> bytes: ...

    @property
    def key(self) -> bytes | None: ...


class _Batch:
    def __init__(self, messages: Sequence[Handled]) -> None:
        self.messages = messages
        self._documents: dict[bytes, str | None] = {}

    def has_copied(self, name: str, value: str, payload: bytes, key: str | bytes | None) -> bool:
        """Returns whether a header is a handled message's, without the thing that it describes."""
        sources = [each for each in self.messages if each.headers.get(name) == value]
        if not sources or name in _OF_DELIVERY:
            return bool(sources)
        if name in _OF_KEY:
            return not any(_has_key(each, key) for each in sources)
        if any(each.payload == payload for each in sources):
            return False
        own = _document(payload)
        return own is None or all(self._document(each.payload) != own for each in sources)

    def _document(self, payload: bytes) -> str | None:
        if payload not in self._documents:
            self._documents[payload] = _document(payload)
        return self._documents[payload]


_current: ContextVar[_Batch | None] = ContextVar("commitsend_handled", default=None)


@contextmanager
def handling(messages: Sequence[Handled]) -> Iterator[None]:
    """Surrounds the call of a handler."""
    token = _current.set(batch := _Batch(tuple(messages)))
    try:
        yield
    finally:
        batch.messages = ()  # A task that the handler has started keeps a copy of the context.
        with suppress(ValueError):  # The garbage collector ends a handler in any context.
            _current.reset(token)


def drop_inherited(
    headers: dict[str, str], payload: bytes, key: str | bytes | None, has_type: bool
) -> None:
    """Removes what a handler has copied and is not true of this message."""
    if (batch := _current.get()) is None:
        return
    for name in _CONTROL.intersection(headers):
        if name == TYPE and has_type:
            is_inherited = any(each.headers.get(name) == headers[name] for each in batch.messages)
        else:
            is_inherited = batch.has_copied(name, headers[name], payload, key)
        if is_inherited:
            del headers[name]


def _has_key(message: Handled, key: str | bytes | None) -> bool:
    if message.key is None or not isinstance(key, str):
        return message.key == key
    is_binary = message.headers.get(KEY_ENCODING) == "base64"
    return key.encode() == (b64encode(message.key) if is_binary else message.key)


def _document(payload: bytes) -> str | None:
    """Returns the same text for payloads that are equal as JSON, or None for anything else."""

    def number(text: str) -> float:
        return int(value) if (value := float(text)).is_integer() else value

    try:
        return json.dumps(json.loads(payload, parse_float=number), sort_keys=True)
    except ValueError, RecursionError:
        return None

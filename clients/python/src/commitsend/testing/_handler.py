"""Calls a handler as a consumer would."""

import inspect
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, Unpack

from .._drivers.bridge import finish
from .._inbox import HandlerKindError, reject_coroutine
from .._message import Message, MessageOptions, to_row
from ..consumer import ReceivedMessage
from ._message import from_row, to_received

Handler = Callable[[ReceivedMessage, Any], object]


def run_handler(
    handler: Handler,
    tx: object,
    topic: str,
    payload: object = None,
    *,
    attempt: int = 1,
    **options: Unpack[MessageOptions],
) -> None:
    """Calls `handler` once with the message that this enqueue would deliver, and raises its error.

    It uses no inbox and no transaction, so `tx` may be anything.
    """
    message = _received(Message(topic, payload, **options), attempt)
    finish(call(handler, (message, tx), False, "run_handler_async"))


async def run_handler_async(
    handler: Handler,
    tx: object,
    topic: str,
    payload: object = None,
    *,
    attempt: int = 1,
    **options: Unpack[MessageOptions],
) -> None:
    """`run_handler` for an async handler."""
    message = _received(Message(topic, payload, **options), attempt)
    await call(handler, (message, tx), True)


async def call(
    handler: Callable[..., object],
    arguments: tuple[object, ...],
    is_async: bool,
    alternative: str = "AsyncTestOutbox",
) -> None:
    """Runs `handler` to its end. `alternative` is the hint for an async one that must block."""
    result = handler(*arguments)
    if not is_async:
        reject_coroutine(result, alternative)
    elif inspect.isawaitable(result):
        await result
    else:
        raise HandlerKindError(
            "the handler returned nothing to await. Hint: define it with `async def`"
        )


def _received(message: Message, attempt: int) -> ReceivedMessage:
    now = datetime.now(UTC)
    return to_received(from_row(to_row(message), now), now, attempt)

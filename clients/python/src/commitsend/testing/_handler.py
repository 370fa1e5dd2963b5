"""Calls a handler as a consumer would."""

import inspect
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from datetime import UTC, datetime
from typing import Any, Unpack

from .._drivers.bridge import finish
from .._follow_up import handling
from .._inbox import HandlerKindError, reject_coroutine
from .._message import Message, MessageOptions, to_row
from ..consumer import Delivery, ReceivedMessage
from ._message import from_row, to_received

Handler = Callable[[ReceivedMessage, Any], object]


def run_handler(
    handler: Handler,
    tx: object,
    topic: str,
    payload: object = None,
    *,
    attempt: int = 1,
    transactional: bool = True,
    **options: Unpack[MessageOptions],
) -> None:
    """Calls `handler` once with the message that this enqueue would deliver, and raises its error.

    It uses no inbox and no transaction, so `tx` may be anything. With `transactional=False`, the
    handler gets a `Delivery` whose transaction yields `tx`.
    """
    message = _received(Message(topic, payload, **options), attempt)
    finish(_run(handler, message, tx, transactional, is_async=False))


async def run_handler_async(
    handler: Handler,
    tx: object,
    topic: str,
    payload: object = None,
    *,
    attempt: int = 1,
    transactional: bool = True,
    **options: Unpack[MessageOptions],
) -> None:
    """`run_handler` for an async handler."""
    message = _received(Message(topic, payload, **options), attempt)
    await _run(handler, message, tx, transactional, is_async=True)


async def _run(
    handler: Handler, message: ReceivedMessage, tx: object, transactional: bool, is_async: bool
) -> None:
    block = nullcontext(tx) if transactional else delivery(lambda: nullcontext(tx), is_async)
    async with block as argument:
        with handling([message]):
            await call(handler, (message, argument), is_async, "run_handler_async")


@asynccontextmanager
async def delivery(
    transaction: Callable[[], AbstractAsyncContextManager[object]], is_async: bool
) -> AsyncIterator[object]:
    """Yields a `Delivery`. Raises the error of its transaction, even if the block caught that."""
    errors: list[Exception] = []

    @asynccontextmanager
    async def watched() -> AsyncIterator[object]:
        try:
            async with transaction() as tx:
                yield tx
        except Exception as error:
            errors.append(error)
            raise

    handed = Delivery(watched, is_async)
    try:
        yield handed
    finally:
        handed._expire()
    if errors:
        raise errors[0]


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

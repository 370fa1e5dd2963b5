"""What a handler without a transaction receives in place of `tx`."""

import threading
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

from .._drivers.bridge import finish
from .._inbox import HandlerKindError


class Delivery[Tx]:
    """One call of a handler of a consumer with `transactional=False`."""

    def __init__(
        self, _open: Callable[[], AbstractAsyncContextManager[Tx]], _is_async: bool, /
    ) -> None:
        self._open = _open
        self._is_async = _is_async
        # The first to acquire it, the transaction or the handler's end, keeps it.
        self._chance = threading.Lock()

    def transaction(self) -> "ClosingTransaction[Tx]":
        """Returns the closing transaction, for `with`, or `async with` in an async handler.

        The block gets the same `tx` as an ordinary handler, and its writes happen exactly once.
        Its commit completes the message. If it fails, so does the attempt, even if the handler
        catches the error.

        Entering it raises:
            ClaimError: Another process has the message, or the database is unavailable.
            RuntimeError: It was entered before, or the handler has returned or timed out.
        """
        return ClosingTransaction(self)

    def _begin(self, is_async: bool) -> AbstractAsyncContextManager[Tx]:
        if is_async != self._is_async:
            statement = "async with" if self._is_async else "with"
            raise HandlerKindError(
                "the closing transaction was entered with the wrong statement. "
                f"Hint: write `{statement} delivery.transaction() as tx`"
            )
        if not self._expire():
            raise RuntimeError(
                "this delivery has had its transaction, or its handler has ended. "
                "Hint: open one transaction, as the handler's last step"
            )
        return self._open()

    def _expire(self) -> bool:
        """Rules out any later transaction. Returns whether one was still possible."""
        return self._chance.acquire(blocking=False)


class ClosingTransaction[Tx]:
    """The context manager that `Delivery.transaction` returns."""

    def __init__(self, delivery: Delivery[Tx]) -> None:
        self._delivery = delivery

    def __enter__(self) -> Tx:
        self._block = self._delivery._begin(is_async=False)
        return finish(self._block.__aenter__())

    def __exit__(self, *error: Any) -> None:
        finish(self._block.__aexit__(*error))

    async def __aenter__(self) -> Tx:
        self._block = self._delivery._begin(is_async=True)
        return await self._block.__aenter__()

    async def __aexit__(self, *error: Any) -> None:
        await self._block.__aexit__(*error)

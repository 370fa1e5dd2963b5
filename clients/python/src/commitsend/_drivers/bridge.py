"""Lets one coroutine serve blocking and asyncio connections."""

from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from typing import Any, cast

from .._sql import Query, Rows
from . import async_driver, sync_driver


def finish[T](work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that blocks instead of suspending, and so needs no event loop."""
    try:
        work.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    except RuntimeError as error:
        if str(error) == "coroutine raised StopIteration" and error.__cause__ is not None:
            raise error.__cause__ from None  # A handler's own, such as an exhausted mock's.
        raise
    raise AssertionError("a blocking call suspended")


@asynccontextmanager
async def entered(manager: Any, is_async: bool) -> AsyncIterator[Any]:
    """Enters a context manager with `async with` or `with`."""
    if is_async:
        async with manager as value:
            yield value
    else:
        with manager as value:
            yield value


class Bridge:
    """A connection whose methods never suspend unless `is_async` is set."""

    def __init__(self, connection: object, is_async: bool) -> None:
        self._driver: Any = async_driver(connection) if is_async else sync_driver(connection)
        self._is_async = is_async

    async def is_mysql(self) -> bool:
        """Returns whether the server is MySQL or MariaDB. Call it inside `transaction`."""
        if hasattr(self._driver, "run_sync"):
            return bool(await self._driver.run_sync(lambda driver: driver.mysql))
        return not self._is_async and bool(self._driver.mysql)

    async def fetch(self, query: Query) -> Rows:
        if hasattr(self._driver, "run_sync"):
            return cast(Rows, await self._driver.run_sync(lambda driver: driver.fetch(query)))
        result = self._driver.fetch(query)
        return cast(Rows, await result if self._is_async else result)

    async def execute(self, script: str) -> None:
        result = self._driver.execute(script)
        if self._is_async:
            await result

    @asynccontextmanager
    async def transaction(self, savepoint: bool = True) -> AsyncIterator[None]:
        """Begins a transaction. In an open one, it begins a savepoint or else just joins it."""
        if not savepoint and self._driver.in_transaction():
            yield
        else:
            begin = self._driver.transaction
            if not savepoint:  # SQLAlchemy's `transaction` may set one on its connection.
                begin = getattr(self._driver, "begin", begin)
            async with entered(begin(), self._is_async):
                yield

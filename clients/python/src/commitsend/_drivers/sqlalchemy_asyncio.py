"""SQLAlchemy's AsyncSession and AsyncConnection."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import Any, TypeVar, cast
from uuid import UUID

from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, async_scoped_session

from .._message import Row
from .._sql import Query, Rows
from .sqlalchemy import SQLAlchemy

T = TypeVar("T")


def _blocking(target: Any) -> SQLAlchemy:
    driver = SQLAlchemy(target)
    if driver.mysql:
        raise TypeError(
            "the asyncio functions need PostgreSQL. Hint: on MySQL, pass a blocking function to "
            "`run_sync`, as in `await session.run_sync(commitsend.enqueue, topic, payload)`"
        )
    return driver


class AsyncSQLAlchemy:
    def __init__(self, target: AsyncConnection | AsyncSession | async_scoped_session[Any]) -> None:
        self._target: AsyncConnection | AsyncSession = (
            target() if isinstance(target, async_scoped_session) else target
        )

    async def autocommits(self) -> bool:
        return await self._target.run_sync(lambda target: _blocking(target).autocommits())

    async def hold(self, rows: Sequence[Row], schema: str) -> list[UUID] | None:
        return await self._target.run_sync(lambda target: _blocking(target).hold(rows, schema))

    async def fetch(self, query: Query) -> Rows:
        return await self._target.run_sync(lambda target: _blocking(target).fetch(query))

    async def execute(self, script: str) -> None:
        await self.run_sync(lambda driver: driver.execute(script))

    async def run_sync(self, function: Callable[[SQLAlchemy], T]) -> T:
        """Calls `function` with the blocking driver, which also works on MySQL."""
        return await self._target.run_sync(lambda target: function(SQLAlchemy(cast(Any, target))))

    def in_transaction(self) -> bool:
        return self._target.in_transaction()

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        outer = await self.run_sync(SQLAlchemy.outer_savepoint)
        outer.__enter__()  # Only the savepoint's creation and its end run a statement.
        async with AsyncExitStack() as stack:
            stack.push_async_exit(lambda *error: self.run_sync(lambda _: outer.__exit__(*error)))
            await stack.enter_async_context(self.begin())
            yield

    def begin(self) -> AbstractAsyncContextManager[object]:
        target = self._target
        return target.begin_nested() if target.in_transaction() else target.begin()

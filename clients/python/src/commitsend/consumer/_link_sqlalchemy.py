"""A worker's SQLAlchemy sessions, blocking or asyncio."""

from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack, suppress
from typing import Any

from sqlalchemy import Connection, Engine, QueuePool, exc

from .._drivers import no_transaction
from .._drivers.sqlalchemy import MYSQL_DIALECTS, SQLAlchemy
from .._errors import TransactionAbortedError
from .._sql import Query, Rows
from ._calls import FETCHES, Call
from ._link import Link, settle
from ._pool import Pool

_DIALECTS = ("postgresql", *MYSQL_DIALECTS)


def with_defaults(engine: object, kind: type, options: Mapping[str, Any]) -> dict[str, Any]:
    """Validates `engine`, and returns the options of sessions that cannot commit on their own."""
    dialect = getattr(engine, "dialect", None)
    if not isinstance(engine, kind) or getattr(dialect, "name", "") not in _DIALECTS:
        raise TypeError(f"engine must be a SQLAlchemy {kind.__name__} for PostgreSQL or MySQL")
    if options.get("binds"):
        raise ValueError("binds is not supported: the handler must write in one transaction")
    return {**options, "join_transaction_mode": "rollback_only"}


class SQLAlchemyPool(Pool):
    size_settings = "the engine's pool_size or max_overflow"

    def __init__(self, engine: Any) -> None:
        super().__init__()
        self._engine = engine

    def size(self) -> int | None:
        pool = self._engine.pool
        overflow = getattr(pool, "_max_overflow", -1)  # It has no public accessor.
        return pool.size() + overflow if isinstance(pool, QueuePool) and overflow >= 0 else None

    def is_full(self) -> bool:
        size = self.size()
        return size is not None and self._engine.pool.checkedout() >= size

    def is_timeout(self, error: Exception) -> bool:
        return isinstance(error, exc.TimeoutError)


class SQLAlchemyLink(Link):
    """Takes a connection from the engine's pool for each transaction."""

    pool: Pool

    def __init__(self, schema: str, engine: Any, sessions: Callable[..., Any], pool: Pool) -> None:
        super().__init__(schema)
        self.pool = pool
        self.mysql = engine.dialect.name in MYSQL_DIALECTS
        self._engine = engine
        self._is_async = not isinstance(engine, Engine)
        self._sessions = sessions
        self._connection: Any = None
        self._kept = AsyncExitStack()
        self._root: Any = None
        self._is_detached = False

    async def enter(self, transaction: AsyncExitStack) -> None:
        async def enter(manager: Any, stack: AsyncExitStack = transaction) -> Any:
            if self._is_async:
                return await stack.enter_async_context(manager)
            return stack.enter_context(manager)

        if self._connection is None:
            owner = self._kept if self.keeps_connection else transaction
            with self.pool.taking():
                self._connection = await enter(self._engine.connect(), owner)
            owner.callback(self._forget)
        self.raw = await self._call(lambda connection: connection.connection.driver_connection)
        # psycopg's prepared statements do not work behind every transaction pooler.
        if (threshold := getattr(self.raw, "prepare_threshold", None)) is not None:
            transaction.callback(setattr, self.raw, "prepare_threshold", threshold)
            self.raw.prepare_threshold = None
        self._root = await enter(self._connection.begin())
        self.tx = await enter(self._sessions(bind=self._connection))

    async def begin(self, call: Call) -> Rows:
        await self.enter(self._transaction)
        # On asyncpg the check is a query, which costs a round trip and fixes the isolation level.
        checks = call.function not in (*FETCHES, "read_committed")
        if checks and await self._call(lambda connection: SQLAlchemy(connection).autocommits()):
            raise no_transaction("the consumer")
        return await self.fetch(call)

    async def run(self, query: Query) -> Rows:
        # A failed flush rolls back too, so this says nothing about what the handler did.
        if not self._root.is_active:
            raise TransactionAbortedError
        rows: Rows = await self._call(lambda connection: SQLAlchemy(connection).fetch(query))
        return rows

    async def flush(self) -> None:
        await settle(self.tx.commit())  # Only flushes: the connection's transaction commits later.

    async def disconnect(self) -> None:
        if self._connection is not None:
            await settle(self._connection.invalidate())
        if self._is_detached:  # Only the pool closes what is invalidated.
            await super().disconnect()

    async def close(self) -> None:
        await super().close()
        with suppress(Exception):
            await self._kept.aclose()

    async def interrupt(self) -> Query | None:
        # A handler that never returns must not keep its slot in the pool.
        if self._connection is not None:
            with suppress(Exception):
                await self._call(Connection.detach)
                self._is_detached = True
        return await super().interrupt()

    async def _call(self, function: Callable[[Connection], Any]) -> Any:
        if self._is_async:
            return await self._connection.run_sync(function)
        return function(self._connection)

    def _forget(self) -> None:
        self._connection = self.raw = None

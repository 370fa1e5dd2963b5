"""A worker's SQLAlchemy sessions, blocking or asyncio."""

from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Any

from sqlalchemy import Connection, Engine, QueuePool, exc, util

from .._drivers import no_transaction
from .._drivers.bridge import entered
from .._drivers.sqlalchemy import MYSQL_DIALECTS, SQLAlchemy
from .._errors import TransactionAbortedError
from .._sql import Query, Rows
from ._calls import FETCHES, LEVELS, Call
from ._link import Link, NewLink, settle
from ._pool import Pool
from ._sessions_sqlalchemy import as_current, is_scoped, joined_session
from ._strays_sqlalchemy import in_transaction, watch

_DIALECTS = ("postgresql", *MYSQL_DIALECTS)


def links(given: Any, kind: type, factory_kind: type[Any], options: Mapping[str, Any]) -> NewLink:
    """Validates `given`: an engine of `kind`, a factory of its sessions, or a scoped session."""
    factory = given.session_factory if is_scoped(given) else given
    if isinstance(factory, kind):
        factory = factory_kind(factory, **options)
        options = {}
    configured = {**getattr(factory, "kw", {}), **options}
    engine = configured.get("bind")
    dialect = getattr(engine, "dialect", None)
    if not isinstance(engine, kind) or getattr(dialect, "name", "") not in _DIALECTS:
        raise TypeError(
            f"engine must be a SQLAlchemy {kind.__name__} for PostgreSQL or MySQL. Hint: you can "
            f"also pass your {factory_kind.__name__} or scoped session, if its bind is one"
        )
    if configured.get("binds"):
        raise ValueError("binds is not supported: the handler must write in one transaction")
    watch(engine)
    sessions, pool = partial(joined_session, factory, options=options), SQLAlchemyPool(engine)
    return lambda schema: SQLAlchemyLink(schema, engine, sessions, given, pool)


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

    def __init__(
        self, schema: str, engine: Any, sessions: Callable[..., Any], scope: object, pool: Pool
    ) -> None:
        super().__init__(schema)
        self.pool = pool
        self.origin = engine
        self.mysql = engine.dialect.name in MYSQL_DIALECTS
        self._engine = engine
        self._is_async = not isinstance(engine, Engine)
        self._sessions = sessions
        self._scope = scope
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

    async def connect_unpooled(self, cleanup: AsyncExitStack) -> Any:
        async def run(function: Callable[[], Any]) -> Any:
            return await util.greenlet_spawn(function) if self._is_async else function()

        # A copy of the pool has the engine's settings and hooks, and none of its slots.
        connection = await run(self._engine.pool.recreate().connect)
        cleanup.push_async_callback(run, connection.invalidate)
        await run(connection.commit)  # A hook may have begun a transaction.
        return connection.driver_connection

    async def begin_handler(self, claim: Call, isolation: str | None) -> Rows:
        rows = await super().begin_handler(claim, isolation)
        session = entered(self._sessions(self._connection), self._is_async)
        self.tx = await self._transaction.enter_async_context(session)
        self._transaction.enter_context(as_current(self._scope, self.tx))
        self._transaction.enter_context(in_transaction(self._connection))
        return rows

    async def begin(self, call: Call) -> Rows:
        await self.enter(self._transaction)
        # On asyncpg the check is a query, which costs a round trip and fixes the isolation level.
        checks = call.function not in (*FETCHES, *LEVELS)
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

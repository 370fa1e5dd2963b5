"""psycopg 3."""

from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any

from psycopg import AsyncRawCursor, AsyncTransaction, RawCursor, Transaction
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row
from psycopg.sql import Composable

from .._sql import Query, Rows
from . import no_transaction


class _Base:
    def __init__(self, target: Any) -> None:
        self.connection = target.connection
        self._block = target if isinstance(target, Transaction | AsyncTransaction) else None

    def is_outside(self) -> bool:
        """Returns whether a statement would run outside the caller's transaction."""
        idle = not self.in_transaction()
        if self._block is None:
            return bool(idle and self.connection.autocommit)
        exited = getattr(self._block, "_exited", False)  # `status` replaces it in psycopg 3.3.
        return bool(idle or exited or getattr(self._block, "status", "active") != "active")

    def in_transaction(self) -> bool:
        return bool(self.connection.pgconn.transaction_status != TransactionStatus.IDLE)

    def statement(self, query: Query, cursor: object) -> "str | _Guarded":
        raw = isinstance(cursor, RawCursor | AsyncRawCursor)
        sql = query.numbered() if raw else query.percent()
        return sql if query.guard is None else _Guarded((sql, query.guard, self))


class _Guarded(Composable):
    """Checks for the transaction while psycopg holds the connection's lock.

    Until then, another task or thread can end the transaction while this statement waits its turn.
    """

    def as_bytes(self, context: object = None) -> bytes:
        sql, function, driver = self._obj
        if driver.is_outside():
            raise no_transaction(function)
        return bytes(sql.encode(driver.connection.info.encoding))


class Psycopg(_Base):
    mysql = False

    def autocommits(self) -> bool:
        return self.is_outside()

    def fetch(self, query: Query) -> Rows:
        with query.hints(), self.connection.cursor(row_factory=tuple_row) as cursor:
            rows: Rows = cursor.execute(self.statement(query, cursor), query.params).fetchall()
            return rows

    def execute(self, script: str) -> None:
        self.connection.execute(script, prepare=False)

    def transaction(self) -> AbstractContextManager[object]:
        block: AbstractContextManager[object] = self.connection.transaction()
        return block


class AsyncPsycopg(_Base):
    async def autocommits(self) -> bool:
        return self.is_outside()

    async def fetch(self, query: Query) -> Rows:
        with query.hints():
            async with self.connection.cursor(row_factory=tuple_row) as cursor:
                await cursor.execute(self.statement(query, cursor), query.params)
                rows: Rows = await cursor.fetchall()
                return rows

    async def execute(self, script: str) -> None:
        await self.connection.execute(script, prepare=False)

    def transaction(self) -> AbstractAsyncContextManager[object]:
        block: AbstractAsyncContextManager[object] = self.connection.transaction()
        return block

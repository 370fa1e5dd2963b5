"""psycopg 3."""

from contextlib import AbstractAsyncContextManager, AbstractContextManager
from dataclasses import dataclass
from typing import Any

from psycopg import AsyncConnection, AsyncRawCursor, BaseConnection, Connection, RawCursor
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from .._sql import Query, Rows


def _autocommits(connection: BaseConnection[Any]) -> bool:
    return connection.autocommit and connection.info.transaction_status == TransactionStatus.IDLE


def _sql(query: Query, cursor: object) -> str:
    return query.numbered() if isinstance(cursor, RawCursor | AsyncRawCursor) else query.percent()


@dataclass
class Psycopg:
    connection: Connection[Any]
    mysql = False

    def autocommits(self) -> bool:
        return _autocommits(self.connection)

    def fetch(self, query: Query) -> Rows:
        with query.hints(), self.connection.cursor(row_factory=tuple_row) as cursor:
            return cursor.execute(_sql(query, cursor), query.params).fetchall()

    def transaction(self) -> AbstractContextManager[object]:
        return self.connection.transaction()


@dataclass
class AsyncPsycopg:
    connection: AsyncConnection[Any]

    async def autocommits(self) -> bool:
        return _autocommits(self.connection)

    async def fetch(self, query: Query) -> Rows:
        with query.hints():
            async with self.connection.cursor(row_factory=tuple_row) as cursor:
                await cursor.execute(_sql(query, cursor), query.params)
                return await cursor.fetchall()

    def transaction(self) -> AbstractAsyncContextManager[object]:
        return self.connection.transaction()

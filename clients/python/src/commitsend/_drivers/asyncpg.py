"""asyncpg."""

from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any

from asyncpg import Connection

from .._sql import Query, Rows


@dataclass
class Asyncpg:
    connection: "Connection[Any]"

    async def autocommits(self) -> bool:
        return not self.connection.is_in_transaction()

    async def fetch(self, query: Query) -> Rows:
        with query.hints():
            return await self.connection.fetch(query.numbered(), *query.params)

    async def execute(self, script: str) -> None:
        await self.connection.execute(script)

    def in_transaction(self) -> bool:
        return self.connection.is_in_transaction()

    def transaction(self) -> AbstractAsyncContextManager[object]:
        return self.connection.transaction()

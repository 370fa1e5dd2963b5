"""The asyncio versions of the functions in `commitsend`, for psycopg, asyncpg and SQLAlchemy."""

from collections.abc import Awaitable, Callable, Iterable
from typing import TypeVar, Unpack
from uuid import UUID

from . import _sql
from ._drivers import AsyncConnection, async_driver, no_transaction
from ._errors import TransactionAbortedError
from ._inbox import detecting_abort
from ._message import Message, MessageOptions, to_rows

__all__ = ["accept", "apply_once", "enqueue", "enqueue_many"]

_Connection = TypeVar("_Connection", bound=AsyncConnection)


async def enqueue(
    tx: AsyncConnection,
    topic: str,
    payload: object = None,
    *,
    schema: str = "outbox",
    allow_autocommit: bool = False,
    **options: Unpack[MessageOptions],
) -> UUID:
    """Enqueues a message in the transaction of `tx`. See `commitsend.enqueue`."""
    message = Message(topic, payload, **options)
    return (await enqueue_many(tx, [message], schema=schema, allow_autocommit=allow_autocommit))[0]


async def enqueue_many(
    tx: AsyncConnection,
    messages: Iterable[Message],
    *,
    schema: str = "outbox",
    allow_autocommit: bool = False,
) -> list[UUID]:
    """Enqueues `messages` with one statement. See `commitsend.enqueue_many`."""
    driver = async_driver(tx)
    batch = list(messages)
    query = _sql.enqueue(to_rows(batch), schema)
    if not allow_autocommit and await driver.autocommits():
        raise no_transaction("enqueue")
    return [UUID(row[0]) for row in await driver.fetch(query)] if batch else []


async def accept(
    tx: AsyncConnection, consumer: str, message_id: UUID | str, *, schema: str = "outbox"
) -> bool:
    """Records that `consumer` applies a message. See `commitsend.accept`."""
    driver = async_driver(tx)
    query = _sql.accept(consumer, message_id, schema)
    if await driver.autocommits():
        raise no_transaction("accept")
    return bool((await driver.fetch(query))[0][0])


async def apply_once(
    connection: _Connection,
    consumer: str,
    message_id: UUID | str,
    handler: Callable[[_Connection], Awaitable[object]],
    *,
    schema: str = "outbox",
) -> bool:
    """Runs `accept` and the handler in one transaction. See `commitsend.apply_once`."""
    driver = async_driver(connection)
    async with driver.transaction():
        if not await accept(connection, consumer, message_id, schema=schema):
            return False
        await handler(connection)
        if await driver.autocommits():
            raise TransactionAbortedError
        with detecting_abort():
            await driver.fetch(_sql.PROBE)
        return True
    raise TransactionAbortedError  # The block swallowed `psycopg.Rollback`.

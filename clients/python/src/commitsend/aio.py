"""The asyncio versions of the functions in `commitsend`, for psycopg, asyncpg and SQLAlchemy.

Only `migrate` works on MySQL. There, enqueue through an `AsyncSession` with `await
session.run_sync(commitsend.enqueue, topic, payload)`.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from datetime import timedelta
from typing import Any, Unpack
from uuid import UUID

from . import _calls, _fake, _sql
from ._calls import Erased, Subjects, TimerOptions
from ._drivers import AsyncConnection, AsyncDriver, async_driver, no_transaction
from ._drivers.bridge import Bridge
from ._errors import TransactionAbortedError
from ._inbox import detecting_abort
from ._message import Key, Message, MessageOptions, to_rows
from ._migrate import install

__all__ = [
    "accept",
    "apply_once",
    "cancel_timer",
    "enqueue",
    "enqueue_many",
    "enqueue_once",
    "erase",
    "migrate",
    "set_timer",
]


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
    if _fake.active is not None:
        return _fake.active.enqueue(to_rows(list(messages)))
    driver = async_driver(tx)
    rows = to_rows(list(messages))
    query = _sql.enqueue(rows, schema, allow_autocommit)
    if not allow_autocommit and await driver.autocommits():
        raise no_transaction("enqueue")
    if not rows:
        return []
    if hasattr(driver, "hold") and (ids := await driver.hold(rows, schema)):
        return list(ids)
    return [UUID(row[0]) for row in await driver.fetch(query)]


async def enqueue_once(
    tx: AsyncConnection,
    topic: str,
    payload: object = None,
    *,
    dedup_key: Key,
    dedup_window: timedelta,
    schema: str = "outbox",
    allow_autocommit: bool = False,
    **options: Unpack[MessageOptions],
) -> UUID:
    """Enqueues a message unless it is a duplicate. See `commitsend.enqueue_once`."""
    call = _calls.enqueue_once(Message(topic, payload, **options), dedup_key, dedup_window)
    return await call.run_async(tx, schema, allow_autocommit)


async def set_timer(
    tx: AsyncConnection,
    name: str,
    topic: str,
    payload: object = None,
    *,
    schema: str = "outbox",
    allow_autocommit: bool = False,
    **options: Unpack[TimerOptions],
) -> UUID:
    """Sets a timer, and returns its message's ID. See `commitsend.set_timer`."""
    call = _calls.set_timer(name, topic, payload, **options)
    return await call.run_async(tx, schema, allow_autocommit)


async def cancel_timer(
    tx: AsyncConnection, name: str, *, schema: str = "outbox", allow_autocommit: bool = False
) -> bool:
    """Cancels a timer, and returns whether that was in time. See `commitsend.cancel_timer`."""
    call = _calls.cancel_timer(name)
    return await call.run_async(tx, schema, allow_autocommit)


async def erase(
    tx: AsyncConnection,
    *,
    dry_run: bool = False,
    schema: str = "outbox",
    allow_autocommit: bool = False,
    **subjects: Unpack[Subjects],
) -> Erased:
    """Erases the subjects' data. See `commitsend.erase`."""
    call = _calls.erase(dry_run, **subjects)
    return await call.run_async(tx, schema, allow_autocommit)


async def migrate(connection: AsyncConnection, *, version: int | None = None) -> None:
    """Installs or upgrades the schema. See `commitsend.migrate`. It also works on MySQL."""
    if _fake.active is None:
        await install(Bridge(connection, is_async=True), version)


async def accept(
    tx: AsyncConnection, consumer: str, message_id: UUID | str, *, schema: str = "outbox"
) -> bool:
    """Records that `consumer` applies a message. See `commitsend.accept`."""
    if _fake.active is not None:
        return _fake.active.accept(consumer, message_id)
    return bool((await _accept(async_driver(tx), consumer, message_id, schema))[0])


async def _accept(
    driver: AsyncDriver, consumer: str, message_id: UUID | str, schema: str
) -> Sequence[Any]:
    query = _sql.accept(consumer, message_id, schema)
    if await driver.autocommits():
        raise no_transaction("accept")
    return (await driver.fetch(query))[0]


async def apply_once[Connection: AsyncConnection](
    connection: Connection,
    consumer: str,
    message_id: UUID | str,
    handler: Callable[[Connection], Awaitable[object]],
    *,
    schema: str = "outbox",
) -> bool:
    """Runs `accept` and the handler in one transaction. See `commitsend.apply_once`."""
    if _fake.active is not None:
        return await _fake.active.apply_once(connection, consumer, message_id, handler, True)
    driver = async_driver(connection)
    async with driver.transaction():
        is_new, transaction_id = await _accept(driver, consumer, message_id, schema)
        if not is_new:
            return False
        await handler(connection)
        with detecting_abort():
            if (await driver.fetch(_sql.TRANSACTION_ID))[0][0] != transaction_id:
                raise TransactionAbortedError
        return True
    raise TransactionAbortedError  # The block swallowed `psycopg.Rollback`.

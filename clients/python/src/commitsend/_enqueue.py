"""Enqueues on a blocking connection."""

from collections.abc import Iterable
from datetime import timedelta
from typing import Unpack
from uuid import UUID

from . import _calls, _fake, _mysql, _sql
from ._drivers import SyncConnection, no_transaction, sync_driver
from ._message import Key, Message, MessageOptions, to_rows


def enqueue(
    tx: SyncConnection,
    topic: str,
    payload: object = None,
    *,
    schema: str = "outbox",
    allow_autocommit: bool = False,
    **options: Unpack[MessageOptions],
) -> UUID:
    """Enqueues a message in the transaction of `tx` and returns its ID.

    Args:
        tx: A psycopg connection, cursor or transaction, a psycopg2 or PyMySQL connection or
            cursor, a SQLAlchemy session or connection, or a Django connection.
        topic: The topic.
        payload: `bytes` are sent unchanged, a `str` as UTF-8 text, and anything else as JSON.
        schema: The outbox schema. It does not apply to MySQL.
        allow_autocommit: Allow the call outside a transaction.
        **options: `type`, `key`, `headers` and the other keyword arguments of `Message`.

    Raises:
        NoTransactionError: `tx` is in autocommit mode and has no open transaction.
        TypeError, ValueError: An argument is invalid. The transaction is still usable.
    """
    message = Message(topic, payload, **options)
    return enqueue_many(tx, [message], schema=schema, allow_autocommit=allow_autocommit)[0]


def enqueue_many(
    tx: SyncConnection,
    messages: Iterable[Message],
    *,
    schema: str = "outbox",
    allow_autocommit: bool = False,
) -> list[UUID]:
    """Enqueues `messages` with one statement and returns their IDs in order. See `enqueue`."""
    if _fake.active is not None:
        return _fake.active.enqueue(to_rows(list(messages)))
    driver = sync_driver(tx)
    rows = to_rows(list(messages))
    query = _sql.enqueue(rows, schema, allow_autocommit)
    if not allow_autocommit and driver.autocommits():
        raise no_transaction("enqueue")
    if not rows:
        return []
    if hasattr(driver, "hold") and (ids := driver.hold(rows, schema)):
        return list(ids)
    if driver.mysql:
        return _mysql.enqueue(driver, rows)
    return [UUID(row[0]) for row in driver.fetch(query)]


def enqueue_once(
    tx: SyncConnection,
    topic: str,
    payload: object = None,
    *,
    dedup_key: Key,
    dedup_window: timedelta,
    schema: str = "outbox",
    allow_autocommit: bool = False,
    **options: Unpack[MessageOptions],
) -> UUID:
    """Like `enqueue`, but stores only the first message of `topic` with this `dedup_key`.

    Until that message's `dedup_window` has ended, a call stores nothing and returns that message's
    ID. A concurrent call waits for the first one's transaction, whose rollback frees the key.
    """
    call = _calls.enqueue_once(Message(topic, payload, **options), dedup_key, dedup_window)
    return call.run(tx, schema, allow_autocommit)

"""The inbox on a blocking connection."""

import inspect
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any
from uuid import UUID

from . import _fake, _mysql, _sql
from ._drivers import Driver, SyncConnection, no_transaction, sync_driver
from ._drivers.bridge import finish
from ._errors import TransactionAbortedError, sqlstate


class HandlerKindError(TypeError):
    """A handler is asynchronous where it must block, or the other way round."""


def accept(
    tx: SyncConnection, consumer: str, message_id: UUID | str, *, schema: str = "outbox"
) -> bool:
    """Records in the transaction of `tx` that `consumer` applies a message.

    Returns True the first time and False for a duplicate. Waits for a concurrent transaction
    that accepts the same message.

    Raises:
        NoTransactionError: `tx` is in autocommit mode and has no open transaction.
    """
    if _fake.active is not None:
        return _fake.active.accept(consumer, message_id)
    return bool(_accept(sync_driver(tx), consumer, message_id, schema)[0])


def _accept(driver: Driver, consumer: str, message_id: UUID | str, schema: str) -> Sequence[Any]:
    query = _sql.accept(consumer, message_id, schema)
    if driver.autocommits():
        raise no_transaction("accept")
    if driver.mysql:
        query = _mysql.call("accept", consumer, UUID(query.params[1]).bytes)
    return driver.fetch(query)[0]


def apply_once[Connection: SyncConnection](
    connection: Connection,
    consumer: str,
    message_id: UUID | str,
    handler: Callable[[Connection], object],
    *,
    schema: str = "outbox",
) -> bool:
    """Runs `accept` and `handler(connection)` in one transaction. Returns whether it ran.

    If a transaction is already open, this uses a savepoint and the caller must commit. An
    exception from the handler rolls back and propagates.

    Any earlier statement opens a transaction on a SQLAlchemy session, or on a connection without
    autocommit. Use this in another framework's consumer, with `message_id(record.headers())`, and
    acknowledge the message after the commit.

    Raises:
        TransactionAbortedError: The handler swallowed a database error or ended the transaction.
    """
    if _fake.active is not None:
        return finish(_fake.active.apply_once(connection, consumer, message_id, handler, False))
    driver = sync_driver(connection)
    with driver.transaction():
        accepted = _accept(driver, consumer, message_id, schema)
        if not accepted[0]:
            return False
        if driver.mysql:
            with _mysql.same_transaction(driver):
                reject_coroutine(handler(connection), "commitsend.aio.apply_once")
            return True
        reject_coroutine(handler(connection), "commitsend.aio.apply_once")
        with detecting_abort():
            if driver.fetch(_sql.TRANSACTION_ID)[0][0] != accepted[1]:
                raise TransactionAbortedError
        return True
    raise TransactionAbortedError  # The block swallowed `psycopg.Rollback`.


def reject_coroutine(result: object, alternative: str) -> None:
    """Raises if a blocking handler's result shows that it has not run."""
    if inspect.iscoroutine(result):
        result.close()
        raise HandlerKindError(
            "the handler returned a coroutine, which would never run. "
            f"Hint: pass a blocking function, or use {alternative}"
        )


@contextmanager
def detecting_abort() -> Iterator[None]:
    """Translates the error of a statement in an aborted transaction."""
    try:
        yield
    except Exception as error:
        if sqlstate(error) == _sql.IN_FAILED_TRANSACTION:
            raise TransactionAbortedError from error
        raise

"""The inbox on a blocking connection."""

import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar
from uuid import UUID

from . import _mysql, _sql
from ._drivers import SyncConnection, no_transaction, sync_driver
from ._errors import TransactionAbortedError, sqlstate

Connection = TypeVar("Connection", bound=SyncConnection)


class AsyncHandlerError(TypeError):
    """A handler returned a coroutine that nothing will await."""


def accept(
    tx: SyncConnection, consumer: str, message_id: UUID | str, *, schema: str = "outbox"
) -> bool:
    """Records in the transaction of `tx` that `consumer` applies a message.

    Returns True the first time and False for a duplicate. Waits for a concurrent transaction
    that accepts the same message.

    Raises:
        NoTransactionError: `tx` is in autocommit mode and has no open transaction.
    """
    driver = sync_driver(tx)
    query = _sql.accept(consumer, message_id, schema)
    if driver.autocommits():
        raise no_transaction("accept")
    if driver.mysql:
        query = _mysql.call("accept", consumer, UUID(query.params[1]).bytes)
    return bool(driver.fetch(query)[0][0])


def apply_once(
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

    Raises:
        TransactionAbortedError: The handler swallowed a database error.
    """
    with sync_driver(connection).transaction():
        if not accept(connection, consumer, message_id, schema=schema):
            return False
        run_handler(connection, lambda: handler(connection))
        return True
    raise TransactionAbortedError  # The block swallowed `psycopg.Rollback`.


def run_handler(tx: object, handler: Callable[[], object]) -> None:
    """Runs `handler`, and raises unless it has finished and left `tx` able to commit."""
    driver = sync_driver(tx)
    if driver.mysql:
        with _mysql.same_transaction(driver):
            _reject_coroutine(handler())
        return
    _reject_coroutine(handler())
    if driver.autocommits():
        raise TransactionAbortedError
    with detecting_abort():
        driver.fetch(_sql.PROBE)


def _reject_coroutine(result: object) -> None:
    if inspect.iscoroutine(result):
        result.close()
        raise AsyncHandlerError(
            "the handler returned a coroutine, which would never run. "
            "Hint: pass a blocking function, or use commitsend.aio.apply_once"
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

"""The transaction of a handler under test."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any

from .._drivers import is_async_sqlalchemy, is_django, is_sqlalchemy, is_sqlite
from .._drivers.bridge import Bridge, entered
from .._errors import TransactionAbortedError
from ..consumer._link import settle


@asynccontextmanager
async def handler_tx(
    connection: Any, is_async: bool, session_options: Mapping[str, Any]
) -> AsyncIterator[object]:
    """Yields what a consumer passes as `tx`. With SQLAlchemy, that is a new session."""
    new_session: Any
    if is_sqlalchemy(connection):
        from sqlalchemy.orm import sessionmaker as new_session
    elif is_async_sqlalchemy(connection):
        from sqlalchemy.ext.asyncio import async_sessionmaker as new_session
    else:
        yield connection
        return
    is_session = hasattr(connection, "expire_all")
    bind = await settle(connection.connection()) if is_session else connection
    sessions = new_session(**{**session_options, "join_transaction_mode": "rollback_only"})
    async with (
        entered(bind.begin_nested(), is_async) as savepoint,
        entered(sessions(bind=bind), is_async) as tx,
    ):
        yield tx
        if not savepoint.is_active:
            raise TransactionAbortedError
        await settle(tx.commit())  # Only flushes.
    if is_session:
        connection.expire_all()


@asynccontextmanager
async def any_transaction(connection: Any, is_async: bool) -> AsyncIterator[None]:
    """Begins a transaction or a savepoint, also on SQLite. It does nothing for a mock or None."""
    if is_django(connection):
        from django.db.transaction import atomic

        with atomic(using=connection.alias):
            yield
    elif is_sqlite(connection):
        connection.execute("savepoint commitsend")
        try:
            yield
        except BaseException:
            connection.execute("rollback to commitsend")
            raise
        finally:
            connection.execute("release commitsend")
    elif (db := _bridge(connection, is_async)) is not None:
        async with db.transaction():
            yield
    else:
        yield


def _bridge(connection: object, is_async: bool) -> Bridge | None:
    try:
        return Bridge(connection, is_async)
    except TypeError:
        return None

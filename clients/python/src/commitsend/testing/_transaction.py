"""The transaction of a handler under test."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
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
    if not is_sqlalchemy(connection) and not is_async_sqlalchemy(connection):
        yield connection
        return
    from ..consumer._sessions_sqlalchemy import as_current, is_scoped

    own = connection() if is_scoped(connection) else connection
    is_session = hasattr(own, "expire_all")
    bind = await settle(own.connection()) if is_session else own
    async with (
        entered(bind.begin_nested(), is_async) as savepoint,
        entered(_session_like(own, bind, session_options), is_async) as tx,
    ):
        with as_current(connection, tx):
            yield tx
            if not savepoint.is_active:
                raise TransactionAbortedError
            await settle(tx.commit())  # Only flushes.
    if is_session and not is_async:  # `keeping_objects` reloads an async session's.
        own.expire_all()


def _session_like(own: Any, bind: object, options: Mapping[str, Any]) -> Any:
    """Returns a session with the class of the test's own, and so with its factory's listeners."""
    from ..consumer._sessions_sqlalchemy import joined_session

    factory: Any
    if is_sqlalchemy(own):
        from sqlalchemy.orm import sessionmaker as factory
    else:
        from sqlalchemy.ext.asyncio import async_sessionmaker as factory
    if hasattr(type(own), "expire_all"):
        blocking = getattr(own, "sync_session", own)
        like = {name: getattr(blocking, name) for name in ("expire_on_commit", "info")}
        if "class_" not in options:
            like["class_"] = type(own)
            if blocking is not own:
                like["sync_session_class"] = type(blocking)
        with suppress(TypeError):  # The class needs arguments that `options` lacks.
            return joined_session(factory(**{**like, **options}), bind, {})
    return joined_session(factory(**options), bind, {})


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

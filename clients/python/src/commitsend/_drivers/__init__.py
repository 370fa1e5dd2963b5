"""Finds the driver for a user's connection, without importing a library that is not in use."""

import sys
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import TYPE_CHECKING, Any, Protocol

from .._errors import FAKE_HINT, NoTransactionError
from .._sql import Query, Rows

if TYPE_CHECKING:
    import asyncpg
    import psycopg
    import psycopg2.extensions
    import pymysql
    import sqlalchemy
    from django.db.backends.base.base import BaseDatabaseWrapper
    from sqlalchemy import orm
    from sqlalchemy.ext import asyncio as sqlalchemy_asyncio

type SyncConnection = (
    psycopg.Connection[Any]
    | psycopg.Cursor[Any]
    | psycopg.Transaction
    | sqlalchemy.Connection
    | orm.Session
    | orm.scoped_session[Any]
    | BaseDatabaseWrapper
    | pymysql.Connection[Any]
    | pymysql.cursors.Cursor
    | psycopg2.extensions.connection
    | psycopg2.extensions.cursor
)
type AsyncConnection = (
    psycopg.AsyncConnection[Any]
    | psycopg.AsyncCursor[Any]
    | psycopg.AsyncTransaction
    | asyncpg.Connection[Any]
    | asyncpg.pool.PoolConnectionProxy[Any]
    | sqlalchemy_asyncio.AsyncConnection
    | sqlalchemy_asyncio.AsyncSession
    | sqlalchemy_asyncio.async_scoped_session[Any]
)


class Driver(Protocol):
    """What the package needs from a blocking connection."""

    @property
    def mysql(self) -> bool:
        """Whether the server is MySQL or MariaDB."""

    def autocommits(self) -> bool:
        """Returns whether the next statement would commit on its own."""

    def fetch(self, query: Query) -> Rows:
        """Runs `query`."""

    def execute(self, script: str) -> None:
        """Runs one statement unchanged: without parameters or escaping."""

    def in_transaction(self) -> bool:
        """Returns whether `transaction` would begin a savepoint."""

    def transaction(self) -> AbstractContextManager[object]:
        """Begins a transaction, or a savepoint if one is open."""


class AsyncDriver(Protocol):
    """`Driver` for an asyncio connection."""

    async def autocommits(self) -> bool:
        """Returns whether the next statement would commit on its own."""

    async def fetch(self, query: Query) -> Rows:
        """Runs `query`."""

    async def execute(self, script: str) -> None:
        """Runs one statement unchanged: without parameters or escaping."""

    def in_transaction(self) -> bool:
        """Returns whether `transaction` would begin a savepoint."""

    def transaction(self) -> AbstractAsyncContextManager[object]:
        """Begins a transaction, or a savepoint if one is open."""


def sync_driver(connection: object) -> Driver:
    """Returns the driver for a blocking connection."""
    if driver := _find_sync(connection):
        return driver
    if _find_async(connection):
        raise TypeError(
            f"{_name(connection)} is asynchronous. Hint: use commitsend.aio, or `async with`"
        )
    raise _unsupported(connection)


def async_driver(connection: object) -> AsyncDriver:
    """Returns the driver for an asyncio connection."""
    if driver := _find_async(connection):
        return driver
    if _find_sync(connection):
        raise TypeError(
            f"{_name(connection)} is not asynchronous. Hint: use commitsend instead of "
            "commitsend.aio, or `with` instead of `async with`"
        )
    raise _unsupported(connection)


def raw_autocommits(raw: Any, driver: Driver) -> bool:
    """`Driver.autocommits` for the connection `raw` under a framework, whose flags can be wrong."""
    if driver.mysql:
        from .._mysql import in_transaction

        # The drivers have the mode from the server's last response.
        return getattr(raw, "get_autocommit", lambda: True)() and not in_transaction(driver)
    if _is(raw, "asyncpg", "Connection"):
        if not raw.is_in_transaction():  # SQLAlchemy begins one with the first statement.
            driver.fetch(Query("select 1"))
        return not raw.is_in_transaction()
    if getattr(raw, "autocommit", False) is True:
        return True
    if _is(raw, "psycopg2.extensions", "connection"):
        from .psycopg2 import Psycopg2

        return Psycopg2(raw).autocommits()
    return False


def no_transaction(function: str) -> NoTransactionError:
    """Returns the error for a call of `function` in autocommit mode."""
    opt_out = "" if function == "accept" else ", or pass allow_autocommit=True"
    return NoTransactionError(
        f"{function} was called outside a transaction, so it would commit separately from your "
        "data. Hint: call it inside psycopg's `connection.transaction()`, after PyMySQL's "
        "`connection.begin()`, inside Django's `transaction.atomic()` "
        f"or in a SQLAlchemy transaction without AUTOCOMMIT{opt_out}"
    )


def _find_sync(connection: Any) -> Driver | None:
    if _is(connection, "psycopg", "Connection", "Cursor", "Transaction"):
        from .psycopg import Psycopg

        return Psycopg(connection)
    if _is(connection, "psycopg2.extensions", "connection"):
        from .psycopg2 import Psycopg2

        return Psycopg2(connection)
    if _is(connection, "pymysql.cursors", "Cursor") or _is(
        connection, "psycopg2.extensions", "cursor"
    ):
        return _find_sync(connection.connection)
    if _is(connection, "pymysql.connections", "Connection"):
        from .pymysql import PyMySQL

        return PyMySQL(connection)
    if is_sqlalchemy(connection):
        from .sqlalchemy import SQLAlchemy

        return SQLAlchemy(connection)
    if is_django(connection):
        from .django import Django

        return Django(connection)
    return None


def _find_async(connection: Any) -> AsyncDriver | None:
    if _is(connection, "psycopg", "AsyncConnection", "AsyncCursor", "AsyncTransaction"):
        from .psycopg import AsyncPsycopg

        return AsyncPsycopg(connection)
    if _is(connection, "asyncpg", "Connection"):  # also true of a connection from a pool
        from .asyncpg import Asyncpg

        return Asyncpg(connection)
    if is_async_sqlalchemy(connection):
        from .sqlalchemy_asyncio import AsyncSQLAlchemy

        return AsyncSQLAlchemy(connection)
    return None


def is_django(connection: object) -> bool:
    return _is(connection, "django.db.backends.base.base", "BaseDatabaseWrapper") or _is(
        connection, "django.utils.connection", "ConnectionProxy"
    )


def is_sqlalchemy(connection: object) -> bool:
    return _is(connection, "sqlalchemy", "Connection") or _is(
        connection, "sqlalchemy.orm", "Session", "scoped_session"
    )


def is_async_sqlalchemy(connection: object) -> bool:
    classes = ("AsyncConnection", "AsyncSession", "async_scoped_session")
    return _is(connection, "sqlalchemy.ext.asyncio", *classes)


def is_sqlite(connection: object) -> bool:
    return _is(connection, "sqlite3", "Connection")


def _is(value: object, module: str, *classes: str) -> bool:
    loaded = sys.modules.get(module)
    return any(isinstance(value, getattr(loaded, name, ())) for name in classes)


def _name(value: object) -> str:
    return f"{type(value).__module__}.{type(value).__qualname__}"


def _unsupported(connection: object) -> TypeError:
    return TypeError(
        f"{_name(connection)} is not a connection of psycopg, psycopg2, asyncpg, PyMySQL, "
        "SQLAlchemy or Django. Hint: pass the connection or session that runs your transaction, "
        f"not a pool or an engine. {FAKE_HINT}"
    )

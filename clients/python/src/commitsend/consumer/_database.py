"""The database in which a consumer runs its handler."""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, TypeVar, overload

from ._link import NewLink

if TYPE_CHECKING:
    from asyncpg import Connection as AsyncpgConnection
    from django.db.backends.base.base import BaseDatabaseWrapper
    from psycopg import AsyncConnection, Connection
    from psycopg2.extensions import connection as Psycopg2Connection  # noqa: N812
    from pymysql import Connection as MySQLConnection
    from sqlalchemy import Engine
    from sqlalchemy.ext.asyncio import (
        AsyncEngine,
        AsyncSession,
        async_scoped_session,
        async_sessionmaker,
    )
    from sqlalchemy.orm import Session, scoped_session, sessionmaker

S = TypeVar("S", bound="Session")
AsyncS = TypeVar("AsyncS", bound="AsyncSession")


class Database[Tx]:
    """Where a `Consumer`'s inbox is, and what its handler receives as `tx`.

    Create one with the method `psycopg`, `psycopg2`, `pymysql`, `sqlalchemy` or `django`.

    Pass `tx` to your services, because any other session or connection is outside the transaction,
    and a retry repeats its writes.

    With SQLAlchemy, or Django's option `pool`, the consumer's connections come from your pool.
    PgBouncer in transaction mode needs no setting, because the consumer turns off prepared
    statements.
    """

    def __init__(self, _link: NewLink, /) -> None:
        self._link = _link

    @staticmethod
    def psycopg(url: str, **connect_options: Any) -> "Database[Connection[Any]]":
        """The handler receives a connection from `psycopg.connect(url, **connect_options)`.

        Its `commit` and `rollback` raise an error.
        """
        from ._link_psycopg import PsycopgLink, with_defaults

        options = with_defaults(url, connect_options)
        return Database(lambda schema: PsycopgLink(schema, url, options, is_async=False))

    @staticmethod
    def psycopg2(url: str, **connect_options: Any) -> "Database[Psycopg2Connection]":
        """The handler receives a connection from `psycopg2.connect(url, **connect_options)`.

        Do not write `with tx:`, because that commits.
        """
        from ._link_psycopg2 import Psycopg2Link, with_defaults

        options = with_defaults(url, connect_options)
        return Database(lambda schema: Psycopg2Link(schema, url, options))

    @staticmethod
    def pymysql(**connect_options: Any) -> "Database[MySQLConnection[Any]]":
        """The handler receives a connection from `pymysql.connect(**connect_options)`."""
        from ._link_pymysql import PyMySQLLink, check_options

        check_options(connect_options)
        return Database(lambda schema: PyMySQLLink(schema, connect_options))

    @overload
    @staticmethod
    def sqlalchemy(engine: "Engine", **session_options: Any) -> "Database[Session]": ...

    @overload
    @staticmethod
    def sqlalchemy(
        engine: "sessionmaker[S] | scoped_session[S]", **session_options: Any
    ) -> "Database[S]": ...

    @staticmethod
    def sqlalchemy(engine: object, **session_options: Any) -> "Database[Any]":
        """The handler receives a new session from your session factory, or else on your engine.

        A scoped session returns that session while the handler's transaction lasts.

        A scoped session joins only in the handler's own thread, and not after its `remove`.

        The session's `commit` only flushes, and runs the `after_commit` listeners before the real
        commit. Its `rollback` fails the attempt. With SQLModel and only an engine, pass
        `class_=sqlmodel.Session`.

        The consumer logs one warning if a handler or one of its tasks commits on another connection
        of this engine. It cannot see your own threads or other engines.
        """
        from sqlalchemy import Engine
        from sqlalchemy.orm import sessionmaker

        from ._link_sqlalchemy import links

        return Database(links(engine, Engine, sessionmaker, session_options))

    @staticmethod
    def django(using: str = "default") -> "Database[BaseDatabaseWrapper]":
        """The handler runs in `atomic(using)` and receives `connections[using]`.

        The ORM joins that transaction only on this database, and only in the handler's thread.

        With `transactional=False`, the ORM uses the closing transaction inside its block. Outside
        the block, it opens a connection for the handler's thread, which `connections` does not
        limit. That one closes when the block begins or the handler returns. Call
        `connection.close()` to free it before a slow call.
        """
        from ._link_django import DjangoLink, DjangoPool, check_alias

        check_alias(using)
        pool = DjangoPool(using)
        return Database(lambda schema: DjangoLink(schema, using, pool))


class AsyncDatabase[Tx]:
    """Where an `AsyncConsumer`'s inbox is, and what its handler receives as `tx`.

    Create one with the method `psycopg`, `asyncpg` or `sqlalchemy`.
    """

    def __init__(self, _link: NewLink, /) -> None:
        self._link = _link

    @staticmethod
    def psycopg(url: str, **connect_options: Any) -> "AsyncDatabase[AsyncConnection[Any]]":
        """The handler receives an `AsyncConnection.connect(url, **connect_options)`."""
        from ._link_psycopg import PsycopgLink, with_defaults

        options = with_defaults(url, connect_options)
        return AsyncDatabase(lambda schema: PsycopgLink(schema, url, options, is_async=True))

    @staticmethod
    def asyncpg(
        url: str | None = None,
        *,
        init: "Callable[[AsyncpgConnection[Any]], Awaitable[object]] | None" = None,
        **connect_options: Any,
    ) -> "AsyncDatabase[AsyncpgConnection[Any]]":
        """The handler receives a connection from `asyncpg.connect(url, **connect_options)`.

        `init` prepares each new connection, for example with `set_type_codec`.
        """
        from ._link_asyncpg import AsyncpgLink, check_options

        check_options(connect_options)
        return AsyncDatabase(lambda schema: AsyncpgLink(schema, url, init, connect_options))

    @overload
    @staticmethod
    def sqlalchemy(
        engine: "AsyncEngine", **session_options: Any
    ) -> "AsyncDatabase[AsyncSession]": ...

    @overload
    @staticmethod
    def sqlalchemy(
        engine: "async_sessionmaker[AsyncS] | async_scoped_session[AsyncS]", **session_options: Any
    ) -> "AsyncDatabase[AsyncS]": ...

    @staticmethod
    def sqlalchemy(engine: object, **session_options: Any) -> "AsyncDatabase[Any]":
        """The handler receives a new session from your session factory, or else on your engine.

        A scoped session returns that session while the handler's transaction lasts.

        A scoped session joins only in the handler's own task. `asyncio.gather` starts other tasks.
        Otherwise see `Database.sqlalchemy`.

        An engine on asyncpg needs SQLAlchemy's own settings for PgBouncer. On MySQL, use
        `mysql+asyncmy://`. asyncmy 0.3.0 fails on a `bytes` parameter of about 16 MiB, so pass such
        a payload as base64.
        """
        from sqlalchemy.ext.asyncio import AsyncEngine, async_sessionmaker

        from ._link_sqlalchemy import links

        return AsyncDatabase(links(engine, AsyncEngine, async_sessionmaker, session_options))

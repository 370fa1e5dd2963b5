"""The database in which a consumer runs its handler."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar

from .._drivers import SyncConnection

if TYPE_CHECKING:
    from django.db.backends.base.base import BaseDatabaseWrapper
    from psycopg import Connection
    from pymysql import Connection as MySQLConnection
    from sqlalchemy import Engine
    from sqlalchemy.orm import Session

Tx_co = TypeVar("Tx_co", bound=SyncConnection, covariant=True)


class Link(Protocol[Tx_co]):
    """One thread's access to the database. It connects on first use and after an outage."""

    def transaction(self) -> AbstractContextManager[Tx_co]:
        """Runs a transaction. Raises `UnavailableError` if an outage made it fail."""

    def close(self) -> None:
        """Releases the connection."""


class Database(Generic[Tx_co]):
    """Where the inbox is, and what the handler receives as `tx`.

    Create one with the method `psycopg`, `pymysql`, `sqlalchemy` or `django`.
    """

    def __init__(self, _link: Callable[[], Link[Tx_co]], /) -> None:
        self._link = _link

    @staticmethod
    def psycopg(url: str, **connect_options: Any) -> "Database[Connection[Any]]":
        """The handler receives a connection from `psycopg.connect(url, **connect_options)`."""
        from ._link_psycopg import PsycopgLink, with_defaults

        options = with_defaults(url, connect_options)
        return Database(lambda: PsycopgLink(url, options))

    @staticmethod
    def pymysql(**connect_options: Any) -> "Database[MySQLConnection[Any]]":
        """The handler receives a connection from `pymysql.connect(**connect_options)`."""
        from ._link_pymysql import PyMySQLLink, check_options

        check_options(connect_options)
        return Database(lambda: PyMySQLLink(connect_options))

    @staticmethod
    def sqlalchemy(engine: "Engine", **session_options: Any) -> "Database[Session]":
        """The handler receives a new `Session(**session_options)` on a connection of `engine`."""
        from ._link_sqlalchemy import SQLAlchemyLink, session_factory

        sessions = session_factory(engine, session_options)
        return Database(lambda: SQLAlchemyLink(engine, sessions))

    @staticmethod
    def django(using: str = "default") -> "Database[BaseDatabaseWrapper]":
        """The handler runs in `atomic(using)` and receives `connections[using]`."""
        from ._link_django import DjangoLink, check_alias

        check_alias(using)
        return Database(lambda: DjangoLink(using))

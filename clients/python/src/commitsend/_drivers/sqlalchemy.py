"""SQLAlchemy's Session and Connection."""

from contextlib import AbstractContextManager
from typing import Any

from sqlalchemy import Connection, text
from sqlalchemy.orm import Session, scoped_session

from .._errors import FAKE_HINT
from .._sql import Query, Rows
from . import raw_autocommits

MYSQL_DIALECTS = ("mysql", "mariadb")
# Other names may belong to dialects that extend PostgreSQL's.
_UNSUPPORTED_DIALECTS = ("sqlite", "mssql", "oracle")


class SQLAlchemy:
    def __init__(self, target: Connection | Session | scoped_session[Any]) -> None:
        self._target: Connection | Session = (
            target() if isinstance(target, scoped_session) else target
        )

    @property
    def mysql(self) -> bool:
        return self._connection().dialect.name in MYSQL_DIALECTS

    def autocommits(self) -> bool:
        return raw_autocommits(self._connection().connection.driver_connection, self)

    def fetch(self, query: Query) -> Rows:
        # Pending updates must take their row locks before the message takes its place in the
        # order of its key. A flush event listener may enqueue too, and must not flush again.
        target = self._target
        if isinstance(target, Session) and target.autoflush and not target._flushing:
            target.flush()
        params = {f"p{number}": value for number, value in enumerate(query.params, 1)}
        with query.hints():
            result = self._connection().execute(text(query.named()), params)
            return result.all() if result.returns_rows else []

    def execute(self, script: str) -> None:
        # The method `execution_options` would change the caller's connection.
        self._connection().exec_driver_sql(script, execution_options={"no_parameters": True})

    def in_transaction(self) -> bool:
        return self._target.in_transaction()

    def transaction(self) -> AbstractContextManager[object]:
        target = self._target
        return target.begin_nested() if target.in_transaction() else target.begin()

    def _connection(self) -> Connection:
        target = self._target
        connection = target.connection() if isinstance(target, Session) else target
        if connection.dialect.name in _UNSUPPORTED_DIALECTS:
            raise TypeError(
                f"the database is {connection.dialect.name}, and commitsend needs PostgreSQL or "
                f"MySQL. Hint: pass a session of such a database. {FAKE_HINT}"
            )
        return connection

"""SQLAlchemy's Session and Connection."""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import Any
from uuid import UUID

from sqlalchemy import Connection, text
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session, scoped_session

from .._errors import FAKE_HINT
from .._message import Row
from .._sql import Query, Rows
from . import raw_autocommits
from .sqlalchemy_held import hold, locks_at_each_call
from .sqlalchemy_locks import lock_changed_rows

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

    def hold(self, rows: Sequence[Row], schema: str) -> list[UUID] | None:
        """Keeps messages for the session's next flush and returns their IDs, if they must wait."""
        return hold(self._target, self._connection(), rows, schema)

    def fetch(self, query: Query) -> Rows:
        # Pending updates must take their row locks before the message takes its place in the
        # order of its key. A flush event listener may enqueue too, and must not flush again.
        target = self._target
        if isinstance(target, Session) and not target._flushing:
            if target.autoflush:
                target.flush()
            elif query.is_ordered or locks_at_each_call(target, self._connection()):
                lock_changed_rows(target)
        params = {f"p{number}": value for number, value in enumerate(query.params, 1)}
        with query.hints():
            result = self._connection().execute(text(query.named()), params)
            return result.all() if result.returns_rows else []

    def execute(self, script: str) -> None:
        # The method `execution_options` would change the caller's connection.
        self._connection().exec_driver_sql(script, execution_options={"no_parameters": True})

    def in_transaction(self) -> bool:
        return self._target.in_transaction()

    @contextmanager
    def transaction(self) -> Iterator[None]:
        with self.outer_savepoint(), self.begin():
            yield

    def begin(self) -> AbstractContextManager[object]:
        target = self._target
        return target.begin_nested() if target.in_transaction() else target.begin()

    def outer_savepoint(self) -> AbstractContextManager[object]:
        """Protects a transaction that the session would join, such as a test fixture's.

        The session's rollback would otherwise end that, and its later writes would commit.
        """
        if isinstance(self._target, Session) and not self._target.in_transaction():
            with suppress(UnboundExecutionError):
                bind = self._target.get_bind()
                if isinstance(bind, Connection) and bind.in_transaction():
                    return bind.begin_nested()
        return nullcontext()

    def _connection(self) -> Connection:
        target = self._target
        connection = target.connection() if isinstance(target, Session) else target
        if connection.dialect.name in _UNSUPPORTED_DIALECTS:
            raise TypeError(
                f"the database is {connection.dialect.name}, and commitsend needs PostgreSQL or "
                f"MySQL. Hint: pass a session of such a database. {FAKE_HINT}"
            )
        return connection

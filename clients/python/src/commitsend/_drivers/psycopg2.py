"""psycopg2."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from uuid import uuid4

from psycopg2 import Error, extensions

from .._sql import Query, Rows


@dataclass
class Psycopg2:
    connection: extensions.connection
    mysql = False

    def autocommits(self) -> bool:
        if not self._is_idle():
            return False
        if not self.connection.autocommit:
            # After a COMMIT or ROLLBACK in SQL, psycopg2 does not begin another transaction.
            return self.connection.status != extensions.STATUS_READY
        # `with connection:` begins a transaction with its first statement, and shows that nowhere.
        self.fetch(Query("select 1"))
        return self._is_idle()

    def fetch(self, query: Query) -> Rows:
        with query.hints(), self.connection.cursor(cursor_factory=extensions.cursor) as cursor:
            cursor.execute(query.percent(), tuple(query.params))
            return cursor.fetchall() if cursor.description else []

    def execute(self, script: str) -> None:
        with self.connection.cursor() as cursor:
            cursor.execute(script)

    def in_transaction(self) -> bool:
        return not (self.autocommits() if self.connection.autocommit else self._is_idle())

    @contextmanager
    def transaction(self) -> Iterator[None]:
        with self._savepoint() if self.in_transaction() else self.new_transaction():
            yield

    @contextmanager
    def new_transaction(self) -> Iterator[None]:
        """Turns autocommit off meanwhile. The connection must have no open transaction."""
        connection = self.connection
        if connection.status != extensions.STATUS_READY:
            connection.rollback()  # Only corrects psycopg2's own record.
        autocommit, connection.autocommit = connection.autocommit, False
        try:
            yield
            connection.commit()
        except BaseException:
            # These fail only on a lost connection, and the first error explains more.
            with suppress(Error):
                connection.rollback()
                connection.autocommit = autocommit
            raise
        connection.autocommit = autocommit

    @contextmanager
    def _savepoint(self) -> Iterator[None]:
        name = f"commitsend_{uuid4().hex}"
        self.fetch(Query(f"savepoint {name}"))
        try:
            yield
        except BaseException:
            with suppress(Error):  # The handler or the server has ended the transaction.
                self.fetch(Query(f"rollback to savepoint {name}; release savepoint {name}"))
            raise
        self.fetch(Query(f"release savepoint {name}"))

    def _is_idle(self) -> bool:
        return self.connection.info.transaction_status == extensions.TRANSACTION_STATUS_IDLE

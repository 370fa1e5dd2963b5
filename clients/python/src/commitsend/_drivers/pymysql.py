"""PyMySQL."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any
from uuid import uuid4

from pymysql import Connection, MySQLError
from pymysql.constants.SERVER_STATUS import SERVER_STATUS_IN_TRANS
from pymysql.cursors import Cursor

from .._sql import Query, Rows


@dataclass
class PyMySQL:
    connection: "Connection[Any]"
    mysql = True

    def autocommits(self) -> bool:
        return self.connection.get_autocommit() and not self.in_transaction()

    def fetch(self, query: Query) -> Rows:
        with query.hints(), self.connection.cursor(Cursor) as cursor:
            cursor.execute(query.percent(), tuple(query.params))
            return cursor.fetchall()

    def execute(self, script: str) -> None:
        with self.connection.cursor(Cursor) as cursor:
            cursor.execute(script)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        with self._savepoint() if self.in_transaction() else self.new_transaction():
            yield

    @contextmanager
    def new_transaction(self) -> Iterator[None]:
        """Turns autocommit off meanwhile, so that no write after a deadlock commits by itself."""
        connection = self.connection
        autocommit = connection.get_autocommit()
        connection.autocommit(False)
        try:
            yield
            connection.commit()
        except BaseException:
            # These fail only on a lost connection, and the first error explains more.
            with suppress(MySQLError):
                connection.rollback()
                connection.autocommit(autocommit)
            raise
        connection.autocommit(autocommit)

    @contextmanager
    def _savepoint(self) -> Iterator[None]:
        name = f"commitsend_{uuid4().hex}"
        self.fetch(Query(f"savepoint {name}"))
        try:
            yield
        except BaseException:
            try:
                self.fetch(Query(f"rollback to savepoint {name}"))
            except MySQLError:  # A deadlock has ended the caller's transaction.
                with suppress(MySQLError):
                    self.connection.rollback()
            raise
        self.fetch(Query(f"release savepoint {name}"))

    def in_transaction(self) -> bool:
        # PyMySQL updates the status only after a statement that succeeds and returns no rows.
        self.fetch(Query("do 0"))
        return bool(getattr(self.connection, "server_status", 0) & SERVER_STATUS_IN_TRANS)

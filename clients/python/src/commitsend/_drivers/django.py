"""A Django database connection, on PostgreSQL or MySQL."""

from contextlib import AbstractContextManager

from django.db import NotSupportedError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from .._errors import FAKE_HINT
from .._sql import Query, Rows
from . import raw_autocommits


class Django:
    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        if connection.vendor not in ("postgresql", "mysql"):
            raise NotSupportedError(
                f'database "{connection.alias}" is {connection.vendor}, and commitsend needs '
                "PostgreSQL or MySQL. Hint: pass the alias of such a database as `using`. "
                f"{FAKE_HINT}, or set TEST_RUNNER to commitsend.django.testing.FakeOutboxRunner"
            )
        self.mysql = connection.vendor == "mysql"
        self._connection = connection

    def autocommits(self) -> bool:
        return self._connection.get_autocommit() or raw_autocommits(
            self._connection.connection, self
        )

    def fetch(self, query: Query) -> Rows:
        with query.hints(), self._connection.cursor() as cursor:
            cursor.execute(query.percent(), list(query.params))
            rows: Rows = cursor.fetchall() if cursor.description else []
            return rows

    def execute(self, script: str) -> None:
        with self._connection.cursor() as cursor:
            cursor.execute(script)

    def in_transaction(self) -> bool:
        return not self._connection.get_autocommit()

    def transaction(self) -> AbstractContextManager[object]:
        return transaction.atomic(using=self._connection.alias)

"""A Django database connection, over psycopg 3 or psycopg2."""

from contextlib import AbstractContextManager

from django.db import NotSupportedError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from .._sql import Query, Rows


class Django:
    mysql = False

    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        if connection.vendor != "postgresql":
            raise NotSupportedError(
                f'database "{connection.alias}" is {connection.vendor}, and commitsend needs '
                "PostgreSQL. Hint: pass the alias of a PostgreSQL database as `using`"
            )
        self._connection = connection

    def autocommits(self) -> bool:
        return self._connection.get_autocommit()

    def fetch(self, query: Query) -> Rows:
        with query.hints(), self._connection.cursor() as cursor:
            cursor.execute(query.percent(), list(query.params))
            rows: Rows = cursor.fetchall()
            return rows

    def transaction(self) -> AbstractContextManager[object]:
        return transaction.atomic(using=self._connection.alias)

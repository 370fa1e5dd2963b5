"""A consumer thread's PyMySQL connection."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from pymysql import Connection

from .._drivers.pymysql import PyMySQL
from .._errors import is_outage
from ._errors import UnavailableError


def check_options(options: Mapping[str, Any]) -> None:
    """Raises for invalid arguments, which would otherwise look like an outage."""
    Connection(**{**options, "defer_connect": True})


class PyMySQLLink:
    def __init__(self, options: Mapping[str, Any]) -> None:
        self._options = {**options, "autocommit": False, "defer_connect": False}
        self._connection: Connection[Any] | None = None

    @contextmanager
    def transaction(self) -> Iterator["Connection[Any]"]:
        if self._connection is None:
            self._connection = Connection(**self._options)
        connection = self._connection
        try:
            with PyMySQL(connection).new_transaction():
                yield connection
        except Exception as error:
            if not connection.open or is_outage(error):
                self.close()
                raise UnavailableError from error
            raise

    def close(self) -> None:
        if self._connection is not None and self._connection.open:
            self._connection.close()
        self._connection = None

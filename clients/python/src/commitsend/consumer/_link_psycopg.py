"""A consumer thread's psycopg connection."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict

from .._errors import TransactionAbortedError, is_outage
from ._errors import UnavailableError

# Without these, a server that stops responding blocks a worker for hours.
_TIMEOUTS = {
    "connect_timeout": 10,
    "keepalives_idle": 30,
    "keepalives_interval": 10,
    "keepalives_count": 3,
    "tcp_user_timeout": 60_000,
}


def with_defaults(url: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """Validates `url` and returns the keyword arguments for `psycopg.connect`."""
    try:
        in_url = conninfo_to_dict(url)
    except psycopg.ProgrammingError:
        # The driver's text can quote the password.
        raise ValueError(
            "invalid database URL. Hint: write postgres://USER:PASSWORD@HOST:PORT/DATABASE"
        ) from None
    timeouts = {name: value for name, value in _TIMEOUTS.items() if name not in in_url}
    # Prepared statements do not work behind every transaction pooler. Autocommit reveals a
    # handler that ends its transaction by SQL, because no new one begins implicitly.
    return {**timeouts, "prepare_threshold": None, **options, "autocommit": True}


class PsycopgLink:
    def __init__(self, url: str, options: Mapping[str, Any]) -> None:
        self._url = url
        self._options = options
        self._connection: psycopg.Connection[Any] | None = None

    @contextmanager
    def transaction(self) -> Iterator[psycopg.Connection[Any]]:
        if self._connection is None:
            self._connection = psycopg.connect(self._url, **self._options)
        connection = self._connection
        try:
            with connection.transaction():
                try:
                    yield connection
                except psycopg.Rollback as error:  # The block would swallow it.
                    raise TransactionAbortedError from error
                if connection.closed:  # The block would end without committing or raising.
                    raise TransactionAbortedError
        except Exception as error:
            if connection.closed or is_outage(error):
                self.close()
                raise UnavailableError from error
            raise

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

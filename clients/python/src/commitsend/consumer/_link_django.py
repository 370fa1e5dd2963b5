"""A consumer thread's Django connections."""

from collections.abc import Iterator
from contextlib import contextmanager

from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from .._drivers.django import Django
from .._errors import is_outage
from ._errors import UnavailableError


def check_alias(using: str) -> None:
    """Raises unless `using` names a PostgreSQL database."""
    Django(connections[using])


class DjangoLink:
    def __init__(self, using: str) -> None:
        self._using = using

    @contextmanager
    def transaction(self) -> Iterator[BaseDatabaseWrapper]:
        connection = connections[self._using]
        connection.ensure_connection()
        # `atomic` may reconnect while it fails, so only this object shows the loss.
        raw = connection.connection
        try:
            with transaction.atomic(using=self._using):
                yield connection
        except Exception as error:
            unavailable = raw.closed or is_outage(error)
            # As after a request. The handler's other databases may have broken connections too.
            self.close()
            if unavailable:
                raise UnavailableError from error
            raise

    def close(self) -> None:
        connections.close_all()

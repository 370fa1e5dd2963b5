"""A consumer thread's SQLAlchemy sessions."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from sqlalchemy import Engine
from sqlalchemy.orm import Session, sessionmaker

from .._drivers.sqlalchemy import MYSQL_DIALECTS
from .._errors import TransactionAbortedError, is_outage
from ._errors import UnavailableError


def session_factory(engine: object, options: Mapping[str, Any]) -> sessionmaker[Session]:
    """Validates `engine` and returns a factory of sessions that cannot commit on their own."""
    if not isinstance(engine, Engine) or engine.dialect.name not in ("postgresql", *MYSQL_DIALECTS):
        raise TypeError("engine must be a blocking SQLAlchemy Engine for PostgreSQL or MySQL")
    if options.get("binds"):
        raise ValueError("binds is not supported: the handler must write in one transaction")
    return sessionmaker(join_transaction_mode="rollback_only", **options)


class SQLAlchemyLink:
    def __init__(self, engine: Engine, sessions: sessionmaker[Session]) -> None:
        self._engine = engine
        self._sessions = sessions

    @contextmanager
    def transaction(self) -> Iterator[Session]:
        with self._engine.connect() as connection:
            try:
                with connection.begin() as transaction, self._sessions(bind=connection) as session:
                    yield session
                    session.commit()  # Only flushes: the connection's transaction commits below.
                    if not transaction.is_active:
                        raise TransactionAbortedError
            except Exception as error:
                if connection.invalidated or is_outage(error):
                    connection.invalidate()
                    raise UnavailableError from error
                raise

    def close(self) -> None:
        """Does nothing, because each transaction returns its connection to the pool."""

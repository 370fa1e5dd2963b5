"""SQLAlchemy's Session and Connection."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import Any
from weakref import WeakKeyDictionary

from sqlalchemy import Connection, inspect, select, text
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session, scoped_session

from .._errors import FAKE_HINT
from .._sql import Query, Rows
from . import raw_autocommits

MYSQL_DIALECTS = ("mysql", "mariadb")
# Other names may belong to dialects that extend PostgreSQL's.
_UNSUPPORTED_DIALECTS = ("sqlite", "mssql", "oracle")
# The identities of the rows that `_lock_changed_rows` has locked, by transaction.
_locked: WeakKeyDictionary[object, set[object]] = WeakKeyDictionary()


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
        if isinstance(target, Session) and not target._flushing:
            if target.autoflush:
                target.flush()
            else:
                _lock_changed_rows(target)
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


def _lock_changed_rows(session: Session) -> None:
    """Takes the row locks of a flush. Without autoflush, objects may not be ready for one."""
    changed = [*filter(session.is_modified, session.dirty), *session.deleted]
    transaction = session.get_nested_transaction() or session.get_transaction()
    if not changed or transaction is None:
        return
    locked = _locked.setdefault(transaction, set())
    states: list[Any] = [inspect(each) for each in changed]
    # A fixed order avoids deadlocks.
    for state in sorted((s for s in states if s.key not in locked), key=lambda s: repr(s.key)):
        columns = state.mapper.primary_key
        row = select(*columns).select_from(state.mapper.persist_selectable)
        row = row.where(*(a == b for a, b in zip(columns, state.identity, strict=True)))
        connection = session.connection(bind_arguments={"mapper": state.mapper})
        connection.execute(row.with_for_update(key_share=True)).close()
        locked.add(state.key)

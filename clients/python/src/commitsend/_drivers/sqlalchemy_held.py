"""Holds back the messages of a session without autoflush until its changes are flushed.

A message must take its place in its key's order after the updates have locked their rows. A flush
at the call could meet unfinished objects, and locks in the order of the calls could deadlock.

The messages belong to the connection, whose events see every end of a transaction. They are written
before a savepoint begins, so those that wait are always the innermost savepoint's.
"""

import json
import re
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import Any
from uuid import UUID
from weakref import WeakKeyDictionary, WeakSet

from sqlalchemy import Connection, event
from sqlalchemy.orm import Session

from .. import _mysql, _sql
from .._message import Row
from . import Driver, sync_driver
from .sqlalchemy_locks import OPTION, has_changed_rows, lock_changed_rows

_TOPIC = re.compile(r"(?!\.\.?$)[A-Za-z0-9._-]{1,249}")
_HEADER_NAME = re.compile(r"[!-~]{1,127}")
_KEY_BYTES, _CONTENT_TYPE_BYTES, _PAYLOAD_BYTES = 512, 127, 1 << 20
_HEADERS_MAX, _HEADERS_BYTES = 64, 16_384
_SECONDS_MAX = timedelta(days=365_000).total_seconds()
# Any other statement may end the transaction, set a savepoint or change the role.
_PLAIN = re.compile(
    r"(?:\s|\(|/\*.*?\*/|--[^\n]*\n)*+(?:(?:select|insert|update|delete|with)\b|call outbox_)",
    re.IGNORECASE | re.DOTALL,
)
_ROLLBACK = re.compile(r"\s*rollback\b", re.IGNORECASE)
_SAVEPOINT = "commitsend_trial"

# Sessions in a transaction that the package commits, although it is not their own.
handler_sessions: WeakSet[Session] = WeakSet()
_held: WeakKeyDictionary[Connection, "_Held"] = WeakKeyDictionary()


def hold(
    target: Connection | Session, connection: Connection, rows: Sequence[Row], schema: str
) -> list[UUID] | None:
    """Checks `rows` and returns their IDs, or returns None if they must be written now."""
    held = _held.get(connection)
    if not isinstance(target, Session):
        return held.add(connection, rows, schema) if held and held.calls else None
    if not (held and held.calls) and not _should_wait(target, connection):
        return None
    if target.autoflush and not target._flushing:
        return None  # Its flush writes the earlier messages.
    if not (held and held.calls) and sync_driver(connection).autocommits():
        return None
    if held is None:
        held = _held[connection] = _Held(connection)
    if not target._flushing and target not in held.sessions:
        held.sessions.add(target)
        event.listen(target, "after_flush_postexec", _after_flush)  # A repetition adds none.
    return held.add(connection, rows, schema)


def locks_at_each_call(session: Session, connection: Connection) -> bool:
    """A session in another's transaction does not know when, or whether, its flush will come."""
    if (chosen := session.info.get(OPTION)) is not None:
        return bool(chosen)
    transaction = session.get_transaction()
    if transaction is None or session in handler_sessions:
        return False
    _, _, commits, _ = transaction._connections[connection]
    return not commits


def _should_wait(session: Session, connection: Connection) -> bool:
    if session.autoflush or session._flushing or not has_changed_rows(session):
        return False
    return not locks_at_each_call(session, connection)


def _after_flush(session: Session, _: object) -> None:
    transaction = session.get_transaction()
    for connection, *_ in list(transaction._connections.values()) if transaction else ():
        if (held := _held.get(connection)) and session in held.sessions:
            held.write(connection)


class _Held:
    """The messages that wait on one connection."""

    def __init__(self, connection: Connection) -> None:
        self.calls: deque[tuple[list[Row], str]] = deque()
        self.sessions: WeakSet[Session] = WeakSet()
        # The schemas that have responded, and the statements that use their messages.
        self._uses: dict[str, re.Pattern[str]] = {}
        self._is_busy = False
        event.listen(connection, "before_cursor_execute", self._before_statement)
        for name in ("commit", "prepare_twophase", "commit_twophase"):
            event.listen(connection, name, self._before_commit)
        for name in ("rollback", "rollback_twophase"):
            event.listen(connection, name, self._discard)

    def add(self, connection: Connection, rows: Sequence[Row], schema: str) -> list[UUID]:
        ids = [_mysql.id_of(row) for row in rows]
        rows = [row._replace(id=str(id)) for row, id in zip(rows, ids, strict=True)]
        with self._statements(connection) as driver:
            if not all(map(_is_surely_valid, rows)):
                driver.execute(f"savepoint {_SAVEPOINT}")
                _write(driver, rows, schema)
                driver.execute(f"rollback to savepoint {_SAVEPOINT}")
                driver.execute(f"release savepoint {_SAVEPOINT}")
            elif schema not in self._uses:
                _write(driver, [], schema)  # It fails without the schema or the privilege.
        if schema not in self._uses:
            prefix = rf'(?:{re.escape(schema)}"?\s*\.\s*"?|\boutbox_)'
            self._uses[schema] = re.compile(f"{prefix}(?:message|enqueue|erase)", re.IGNORECASE)
        self.calls.append((rows, schema))
        return ids

    def write(self, connection: Connection) -> None:
        with self._statements(connection) as driver:
            while self.calls:
                _write(driver, *self.calls[0])
                self.calls.popleft()  # After an error, the commit must not succeed without it.

    @contextmanager
    def _statements(self, connection: Connection) -> Iterator[Driver]:
        self._is_busy = True
        try:
            yield sync_driver(connection)
        finally:
            self._is_busy = False

    def _before_statement(self, connection: Connection, _: Any, statement: str, *__: Any) -> None:
        if not self.calls or self._is_busy:
            return
        if _ROLLBACK.match(statement):
            self._discard()
        elif not _PLAIN.match(statement) or any(u.search(statement) for u in self._uses.values()):
            with self._statements(connection):
                for session in list(self.sessions):
                    if not session._flushing:
                        lock_changed_rows(session)
            self.write(connection)

    def _before_commit(self, connection: Connection, *_: object) -> None:
        try:
            self.write(connection)
        except BaseException:
            # SQLAlchemy expects that a commit which fails has ended the transaction.
            with suppress(Exception):
                connection.connection.rollback()
            raise
        finally:
            self._discard()

    def _discard(self, *_: object) -> None:
        self.calls.clear()


def _write(driver: Driver, rows: Sequence[Row], schema: str) -> None:
    if driver.mysql:
        _mysql.enqueue(driver, rows)
    else:
        driver.fetch(_sql.enqueue(rows, schema, True) if rows else _sql.enqueue_nothing(schema))


def _is_surely_valid(row: Row) -> bool:
    """Returns whether every store accepts a message. Only the database decides about the others."""
    headers = json.loads(row.headers)
    times = row.deliver_after, row.delay, row.expires_at, row.expires_in
    return (
        _TOPIC.fullmatch(row.topic) is not None
        and (row.key is None or 1 <= len(row.key.encode()) <= _KEY_BYTES)
        and len(row.payload) <= _PAYLOAD_BYTES
        and 1 <= len(row.content_type.encode()) <= _CONTENT_TYPE_BYTES
        and len(headers) <= _HEADERS_MAX
        and len(row.headers) <= _HEADERS_BYTES
        and all(map(_HEADER_NAME.fullmatch, headers))
        and sum(each is not None for each in times) <= 1
        and (row.deliver_after or row.expires_at or "1970") >= "1970"
        and 0 <= (row.delay or row.expires_in or 0) <= _SECONDS_MAX
    )

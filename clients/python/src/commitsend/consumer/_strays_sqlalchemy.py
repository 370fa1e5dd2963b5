"""Warns when a handler commits on another connection than that of its transaction."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any
from weakref import WeakSet

from sqlalchemy import Connection, event

from ._log import log

# A list, so that a task which outlives its handler sees the end of the transaction.
_current: ContextVar[list[Connection] | None] = ContextVar("commitsend_connection", default=None)
_warned: WeakSet[object] = WeakSet()


def watch(engine: Any) -> None:
    """Makes `in_transaction` effective for the connections of an engine."""
    event.listen(getattr(engine, "sync_engine", engine), "commit", _on_commit)


@contextmanager
def in_transaction(connection: Any) -> Iterator[None]:
    """Surrounds a handler's transaction. It covers the tasks that the handler starts."""
    token = _current.set(own := [getattr(connection, "sync_connection", connection)])
    try:
        yield
    finally:
        own.clear()
        with suppress(ValueError):  # The garbage collector ends a handler in any context.
            _current.reset(token)


def _on_commit(connection: Connection) -> None:
    own = _current.get()
    if own and connection is not own[0] and connection.engine not in _warned:
        _warned.add(connection.engine)
        log.warning(
            "a handler has committed outside its transaction, so a retry would repeat those "
            "writes. Hint: pass tx to your service. A scoped session returns tx only in the "
            "handler's own task or thread, and only until its `remove`",
            stack_info=True,
        )

"""Creates a handler's SQLAlchemy session as the application creates its own."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from sqlalchemy.orm import Session

from .._drivers.sqlalchemy_held import handler_sessions

# A commit only flushes, because the consumer must commit the inbox row with the handler's writes.
_JOINED = {"join_transaction_mode": "rollback_only", "autobegin": True}


def joined_session(factory: Any, connection: Any, options: Mapping[str, Any]) -> Any:
    """Returns a new session that works inside the transaction of `connection`."""
    session = factory(**{**options, **_JOINED, "bind": connection})
    blocking = getattr(session, "sync_session", session)
    handler_sessions.add(blocking)
    if type(blocking).get_bind is not Session.get_bind:
        # A class that routes its statements would take a second connection from the engine.
        route, ours = blocking.get_bind, getattr(connection, "sync_connection", connection)

        def get_bind(*arguments: Any, **keywords: Any) -> Any:
            bind = route(*arguments, **keywords)
            return ours if bind.engine.pool is ours.engine.pool else bind

        blocking.get_bind = get_bind
    return session


def is_scoped(sessions: object) -> bool:
    """Returns whether this is a `scoped_session` or an `async_scoped_session`."""
    return hasattr(sessions, "session_factory") and hasattr(sessions, "registry")


@contextmanager
def as_current(sessions: Any, session: object) -> Iterator[None]:
    """Makes `session` the one that a scoped session gives to this thread or task."""
    if not is_scoped(sessions):
        yield
        return
    registry = sessions.registry
    previous = registry() if registry.has() else None
    registry.set(session)
    try:
        yield
    finally:
        if previous is None:
            registry.clear()
        else:
            registry.set(previous)

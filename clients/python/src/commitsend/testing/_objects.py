"""Brings the objects of a test's SQLAlchemy session up to date after a drain."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from .._drivers import is_async_sqlalchemy, is_sqlalchemy
from .._drivers.bridge import Bridge

# The loaded attributes of each object, by its state.
_Loaded = dict[Any, dict[str, object]]


@asynccontextmanager
async def keeping_objects(connection: Any, is_async: bool) -> AsyncIterator[None]:
    """Reloads what was loaded before the block, unless the session can wait for the next access.

    An async session cannot load at an access, and with `expire_on_commit=False` a test expects to
    read its objects after the session has closed.
    """
    own = _session_of(connection)
    blocking = getattr(own, "sync_session", own)
    if own is None or (not is_async and blocking.expire_on_commit):
        yield
        return
    before = _loaded(blocking)

    async def reload() -> None:
        if not before:
            return
        async with Bridge(own, is_async).transaction():
            if is_async:
                await own.run_sync(_reload, before)
            else:
                _reload(own, before)

    try:
        yield
    except Exception:
        with suppress(Exception):  # The handler's error explains more.
            await reload()
        raise
    await reload()


def _session_of(connection: Any) -> Any:
    if not is_sqlalchemy(connection) and not is_async_sqlalchemy(connection):
        return None
    from ..consumer._sessions_sqlalchemy import is_scoped

    own = connection() if is_scoped(connection) else connection
    return own if hasattr(own, "expire_all") else None


def _loaded(session: Any) -> _Loaded:
    from sqlalchemy import inspect

    return {
        state: {name: state.dict[name] for name in state.mapper.attrs.keys() & state.dict.keys()}
        for state in map(inspect, session)
    }


def _reload(session: Any, before: _Loaded) -> None:
    from sqlalchemy.exc import InvalidRequestError
    from sqlalchemy.orm.attributes import set_committed_value

    loaded = {s: {**before.get(s, {}), **values} for s, values in _loaded(session).items()}
    session.expire_all()
    for state, values in loaded.items():
        if not values or not state.persistent or (instance := state.obj()) is None:
            continue
        columns = [each.key for each in state.mapper.column_attrs if not each.deferred]
        try:
            session.refresh(instance, {*values, *columns})
        except InvalidRequestError:  # A handler has deleted its row.
            for name, value in values.items():
                set_committed_value(instance, name, value)
            if state.session is session:
                session.expunge(instance)

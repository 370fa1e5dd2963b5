"""Takes the row locks of a flush, for a session whose objects may not be ready for one."""

import logging
from typing import Any
from weakref import WeakKeyDictionary

from sqlalchemy import select
from sqlalchemy.orm import Session

# In `Session.info`. True locks at each call, and False never does.
OPTION = "commitsend_lock_rows"

# The objects whose rows are locked, by transaction.
_locked: WeakKeyDictionary[object, set[Any]] = WeakKeyDictionary()
_has_warned = False


def has_changed_rows(session: Session) -> bool:
    """Returns whether a flush may update or delete a row."""
    return bool(session._dirty_states or session._deleted)


def lock_changed_rows(session: Session) -> None:
    """Locks the rows that a flush would update or delete, unless the user has turned that off."""
    transaction = session.get_nested_transaction() or session.get_transaction()
    if transaction is None or session.info.get(OPTION) is False or not has_changed_rows(session):
        return
    locked = _locked.setdefault(transaction, set())
    changed = session._deleted.keys() - locked
    for state in set(session._dirty_states) - locked:
        # A new child in a collection does not update its parent's row.
        if session.is_modified(state.obj(), include_collections=False):
            changed.add(state)
    if changed and OPTION not in session.info:
        _warn_once()
    # A fixed order avoids deadlocks within one call.
    for state in sorted(changed, key=lambda state: repr(state.key)):
        columns = state.mapper.primary_key
        row = select(*columns).select_from(state.mapper.persist_selectable)
        row = row.where(*(a == b for a, b in zip(columns, state.identity or (), strict=True)))
        connection = session.connection(bind_arguments={"mapper": state.mapper})
        connection.execute(row.with_for_update(key_share=True)).close()
        locked.add(state)


def _warn_once() -> None:
    global _has_warned
    if not _has_warned:
        _has_warned = True
        logging.getLogger("commitsend").warning(
            "a message cannot wait for the flush of a session without autoflush, so the rows of "
            "the changed objects are locked first. That keeps each key's order, but can deadlock "
            'transactions that change rows in different orders. Hint: pass info={"%s": False} to '
            "the session to lock nothing, or True to keep the locks",
            OPTION,
        )

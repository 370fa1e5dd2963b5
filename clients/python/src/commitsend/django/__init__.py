"""The functions of `commitsend` for Django's connections, and an app that installs the schema.

Add "commitsend.django" to INSTALLED_APPS. `using` is a database alias, as in `atomic(using=…)`.

Without `using`, a call goes to the database "default". `ATOMIC_REQUESTS` counts as a transaction.
In async code, put the `atomic` block in a function, and call that through `sync_to_async`.

`manage.py migrate` installs or upgrades the schema in each PostgreSQL or MySQL database that your
routers allow for the label `commitsend`, and skips other databases. Reversing the app's migrations
keeps the messages. Tests may use `--parallel` and `--keepdb`.

On MySQL, every `migrate` first checks the schema's version, even with `--fake`. On PostgreSQL it
does so only if migrations are disabled, as by pytest-django's `--no-migrations`. If that check
cannot install the schema, it only logs a warning. To fail instead, call
`commitsend.migrate(connection)` after your migrations.
"""

import warnings
from collections.abc import Callable, Iterable
from datetime import timedelta
from typing import Unpack
from uuid import UUID

from django.db import DEFAULT_DB_ALIAS, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import get_connection

from .. import _calls, _enqueue, _inbox
from .._calls import Call, Erased, Subjects, TimerOptions
from .._errors import NoTransactionError
from .._message import Key, Message, MessageOptions

__all__ = [
    "AmbiguousDatabaseWarning",
    "accept",
    "apply_once",
    "cancel_timer",
    "enqueue",
    "enqueue_many",
    "enqueue_once",
    "erase",
    "set_timer",
]


class AmbiguousDatabaseWarning(RuntimeWarning):
    """A call without `using` was made inside `atomic` blocks of several databases.

    Each database commits separately, and the call has used the default one. To reject such calls,
    run `warnings.simplefilter("error", AmbiguousDatabaseWarning)`. The blocks that
    `ATOMIC_REQUESTS` and `TestCase` open on other databases do not count.
    """


def enqueue(
    topic: str,
    payload: object = None,
    *,
    using: str | None = None,
    schema: str = "outbox",
    allow_autocommit: bool = False,
    **options: Unpack[MessageOptions],
) -> UUID:
    """Enqueues a message in the current `atomic` block. See `commitsend.enqueue`."""
    messages = [Message(topic, payload, **options)]
    tx = get_connection(using) if allow_autocommit else _connection("enqueue", using)
    return _enqueue.enqueue_many(tx, messages, schema=schema, allow_autocommit=allow_autocommit)[0]


def enqueue_many(
    messages: Iterable[Message],
    *,
    using: str | None = None,
    schema: str = "outbox",
    allow_autocommit: bool = False,
) -> list[UUID]:
    """Enqueues `messages` with one statement. See `commitsend.enqueue_many`."""
    tx = get_connection(using) if allow_autocommit else _connection("enqueue", using)
    return _enqueue.enqueue_many(tx, messages, schema=schema, allow_autocommit=allow_autocommit)


def enqueue_once(
    topic: str,
    payload: object = None,
    *,
    dedup_key: Key,
    dedup_window: timedelta,
    using: str | None = None,
    schema: str = "outbox",
    allow_autocommit: bool = False,
    **options: Unpack[MessageOptions],
) -> UUID:
    """Enqueues a message unless it is a duplicate. See `commitsend.enqueue_once`."""
    call = _calls.enqueue_once(Message(topic, payload, **options), dedup_key, dedup_window)
    return _run(call, using, schema, allow_autocommit)


def set_timer(
    name: str,
    topic: str,
    payload: object = None,
    *,
    using: str | None = None,
    schema: str = "outbox",
    allow_autocommit: bool = False,
    **options: Unpack[TimerOptions],
) -> UUID:
    """Sets a timer, and returns its message's ID. See `commitsend.set_timer`."""
    call = _calls.set_timer(name, topic, payload, **options)
    return _run(call, using, schema, allow_autocommit)


def cancel_timer(
    name: str, *, using: str | None = None, schema: str = "outbox", allow_autocommit: bool = False
) -> bool:
    """Cancels a timer, and returns whether that was in time. See `commitsend.cancel_timer`."""
    call = _calls.cancel_timer(name)
    return _run(call, using, schema, allow_autocommit)


def erase(
    *,
    dry_run: bool = False,
    using: str | None = None,
    schema: str = "outbox",
    allow_autocommit: bool = False,
    **subjects: Unpack[Subjects],
) -> Erased:
    """Erases the subjects' data. See `commitsend.erase`."""
    call = _calls.erase(dry_run, **subjects)
    return _run(call, using, schema, allow_autocommit)


def accept(
    consumer: str, message_id: UUID | str, *, using: str | None = None, schema: str = "outbox"
) -> bool:
    """Records that `consumer` applies a message. See `commitsend.accept`."""
    return _inbox.accept(_connection("accept", using), consumer, message_id, schema=schema)


def apply_once(
    consumer: str,
    message_id: UUID | str,
    handler: Callable[[], object],
    *,
    using: str | None = None,
    schema: str = "outbox",
) -> bool:
    """Runs `accept` and `handler()` in one `atomic` block. See `commitsend.apply_once`."""
    return _inbox.apply_once(
        get_connection(using), consumer, message_id, lambda _: handler(), schema=schema
    )


def _run[T](call: Call[T], using: str | None, schema: str, allow_autocommit: bool) -> T:
    tx = get_connection(using) if allow_autocommit else _connection(call.name, using, depth=4)
    return call.run(tx, schema, allow_autocommit)


def _connection(function: str, using: str | None, depth: int = 3) -> BaseDatabaseWrapper:
    """Returns the connection, and warns the caller at `depth` if it may mean another database."""
    connection: BaseDatabaseWrapper = get_connection(using)
    for other in connections.all(initialized_only=True) if using is None else ():
        blocks = [block for block in other.atomic_blocks if not _is_from_test_case(block)]
        # The block of ATOMIC_REQUESTS does not show which database the caller is working on.
        implicit = 1 if other.settings_dict["ATOMIC_REQUESTS"] else 0
        if other.alias != DEFAULT_DB_ALIAS and len(blocks) > implicit:
            text = (
                f'{function} was called inside `atomic(using="{other.alias}")`, but writes '
                f'to the database "{DEFAULT_DB_ALIAS}", which commits separately. Hint: pass '
                f'using="{other.alias}", or using="{DEFAULT_DB_ALIAS}" if you mean that database'
            )
            if connection.get_autocommit():
                raise NoTransactionError(text)
            warnings.warn(text, AmbiguousDatabaseWarning, stacklevel=depth)
    return connection


def _is_from_test_case(block: object) -> bool:
    """Django's TestCase wraps each test in a block on every database."""
    return bool(getattr(block, "_from_testcase", False))

"""The functions of `commitsend` for Django's connections, and an app that installs the schema.

Add "commitsend.django" to INSTALLED_APPS. `using` is a database alias, as in `atomic(using=…)`.
"""

from collections.abc import Callable, Iterable
from typing import Unpack
from uuid import UUID

from django.db.transaction import get_connection

from .. import _enqueue, _inbox
from .._message import Message, MessageOptions

__all__ = ["accept", "apply_once", "enqueue", "enqueue_many"]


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
    message = Message(topic, payload, **options)
    return enqueue_many([message], using=using, schema=schema, allow_autocommit=allow_autocommit)[0]


def enqueue_many(
    messages: Iterable[Message],
    *,
    using: str | None = None,
    schema: str = "outbox",
    allow_autocommit: bool = False,
) -> list[UUID]:
    """Enqueues `messages` with one statement. See `commitsend.enqueue_many`."""
    return _enqueue.enqueue_many(
        get_connection(using), messages, schema=schema, allow_autocommit=allow_autocommit
    )


def accept(
    consumer: str, message_id: UUID | str, *, using: str | None = None, schema: str = "outbox"
) -> bool:
    """Records that `consumer` applies a message. See `commitsend.accept`."""
    return _inbox.accept(get_connection(using), consumer, message_id, schema=schema)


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

"""The consumer's errors."""

import traceback
from datetime import timedelta

from .._errors import sqlstate

_TOO_MANY_CONNECTIONS = "53300"
# libpq gives a failed connection no SQLSTATE. The last two texts are PgBouncer's.
_NO_CONNECTION_LEFT = (
    "too many connections for",
    "too many clients already",
    "remaining connection slots are reserved",
    "no more connections allowed",
    "query_wait_timeout",
)


class Permanent(Exception):  # noqa: N818 (the name is the same in every language)
    """Raise this from a handler to dead-letter the message without further attempts."""


class UnknownType(Permanent):
    """No handler has the message's event type. `Handlers` raises this.

    A consumer retries the message unless `on_unknown_type` is "dead_letter", because a newer
    process may know the type.
    """


class Unavailable(Exception):  # noqa: N818
    """Raise this from a handler when something that it calls is down. It uses no attempt.

    The message's key waits for 1 s, and for up to 30 s as the outage lasts. Other keys continue.
    """


class RetryAfter(Exception):  # noqa: N818
    """Raise this from a handler to get the message again after `delay`. It uses no attempt.

    The message's key waits, and other keys continue. A negative delay counts as none, and one of
    over 365 days as `max_backoff`.
    """

    def __init__(self, delay: timedelta, reason: str = "") -> None:
        if not isinstance(delay, timedelta):
            raise TypeError(f"delay must be a timedelta, not {delay!r}")
        super().__init__(delay, reason)
        self.delay = max(delay, timedelta(0))
        self.reason = reason

    def __str__(self) -> str:
        return self.reason or f"the handler asked to wait {self.delay.total_seconds():g} s"


class ConsumerError(RuntimeError):
    """The consumer stopped because of a problem that retrying cannot fix."""


class ClaimError(RuntimeError):
    """A closing transaction did not begin. Let this propagate: it uses no attempt.

    Another process has the message, or the database has stayed unavailable for 30 s.
    """


class PoolExhaustedError(Exception):
    """The application's pool has no free connection."""


class CommitError(Exception):
    """A commit failed, and may have taken effect. `__cause__` is the original error."""


class ExitError(Exception):
    """User code raised `__cause__`, such as `SystemExit`, which must not end a worker."""


def original(error: BaseException) -> BaseException:
    """Returns the error that the consumer has wrapped, or else `error`."""
    return (error.__cause__ or error) if isinstance(error, CommitError | ExitError) else error


def lacks_connection(error: BaseException) -> bool:
    """Returns whether PostgreSQL or its pooler had no connection left."""
    if sqlstate(error) == _TOO_MANY_CONNECTIONS:
        return True
    text = describe(error)
    return any(each in text for each in _NO_CONNECTION_LEFT)


def stable_text(error: Exception) -> str:
    """Python's text of a deep recursion has the stack's size, which splits one cause into many."""
    return "maximum recursion depth exceeded" if isinstance(error, RecursionError) else str(error)


def describe(error: BaseException) -> str:
    """Returns the type, text and notes of `error`, even if its `__str__` fails."""
    return "".join(traceback.format_exception_only(original(error))).strip()

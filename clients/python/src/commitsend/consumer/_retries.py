"""Decides from a handler's error how long its message waits, and whether it uses an attempt."""

from datetime import UTC, datetime

from .._errors import mysql_number, sqlstate
from ._attempt import Failure
from ._errors import Permanent, RetryAfter, Unavailable, UnknownType, describe
from ._job import Deferral, Job
from ._settings import Settings, backoff
from ._state import State

_DAY_SECONDS = 86_400
# A longer delay is probably a timestamp.
_DELAY_MAX_SECONDS = 365 * _DAY_SECONDS
# How long a rolling deploy may take to bring the handler of a new event type.
_DEPLOY_SECONDS = 15 * 60
_UNKNOWN_MIN_SECONDS, _UNKNOWN_MAX_SECONDS = 1, 30
# A serialization failure and a deadlock: PostgreSQL's SQLSTATEs, and MySQL's error numbers.
_CONFLICTS = ("40001", "40P01", 1020, 1213)
_ENDED = "the handler ended its transaction, so part of its effect may be stored"
_ENDED_ON_MYSQL = "the handler or a deadlock ended its transaction"


def failed_attempt(settings: Settings, state: State, job: Job, failure: Failure) -> Deferral:
    """Returns the deferral of a job whose failure counts against it."""
    error, text = failure.error, describe(failure.error)
    permanent = isinstance(error, Permanent) and not awaits_deploy(settings, error)
    if failure.ended:
        permanent = permanent or not state.mysql
        text = f"{_ENDED_ON_MYSQL if state.mysql else _ENDED}: {text}"
    retry = backoff(job.message.attempt, settings.initial_backoff, settings.max_backoff)
    # A conflict is also another transaction's doing, so it must not dead-letter this message.
    is_conflict = sqlstate(error) in _CONFLICTS or mysql_number(error) in _CONFLICTS
    uses_attempt = permanent or not is_conflict or job.message.attempt < settings.max_attempts
    wait = None if permanent else retry
    return Deferral(text, wait, failure.ticket, uses_attempt, trace=failure.trace)


def postponement(settings: Settings, state: State, failure: Failure) -> Deferral | None:
    """Returns the deferral for each of the handler's jobs, if its error uses no attempt."""
    error, text = failure.error, describe(failure.error)

    def wait(delay: float | None, plans_fetch: bool = True) -> Deferral:
        return Deferral(text, delay, failure.ticket, False, plans_fetch, failure.trace)

    if isinstance(error, Unavailable):
        warning = f"a handler's dependency is unavailable, so keys wait: {text}"
        state.warn_rarely("unavailable", warning)
        return wait(None)
    if isinstance(error, RetryAfter):
        delay = _bounded(settings, state, failure.ran[0], error.delay.total_seconds())
        return wait(delay)
    if awaits_deploy(settings, error) and len(failure.ran) == 1:
        age = (datetime.now(UTC) - failure.ran[0].message.time).total_seconds()
        if abs(age) <= _DEPLOY_SECONDS:
            waits = f"message {failure.ran[0].message.id} and its key wait for a newer process"
            state.warn_rarely("unknown type", f"{waits}: {error}")
            delay = min(max(age / 4, _UNKNOWN_MIN_SECONDS), _UNKNOWN_MAX_SECONDS)
            return wait(delay, plans_fetch=False)
    return None


def split_limit(batch_size: int) -> int:
    """Returns the size of the largest batch that the jobs of a failed one may join."""
    return batch_size // 2


def awaits_deploy(settings: Settings, error: Exception) -> bool:
    """Returns whether the error is an unknown event type that a newer process may know."""
    return isinstance(error, UnknownType) and settings.retries_unknown_type


def _bounded(settings: Settings, state: State, job: Job, delay: float) -> float:
    asked = f"the handler asked message {job.message.id} to wait {delay / _DAY_SECONDS:.1f} days"
    if delay > _DELAY_MAX_SECONDS:
        hint = "Hint: pass RetryAfter a duration, and not a timestamp"
        state.warn_rarely("invalid delay", f"{asked}, so it waits max_backoff instead. {hint}")
        return settings.max_backoff
    if delay > _DAY_SECONDS:
        state.warn_rarely("long delay", f"{asked}, and its key waits with it")
    return delay

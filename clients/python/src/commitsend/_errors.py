"""The package's errors, and the classification of the drivers' errors."""

MISSING_SCHEMA = ("3F000", "42883", "42P01")
MISSING_PRIVILEGE = "42501"
_OUTAGE = ("08", "53", "57P", "25006")


class NoTransactionError(RuntimeError):
    """A function that must be part of a transaction was called outside one."""


class TransactionAbortedError(RuntimeError):
    """A handler returned normally, but its transaction can no longer commit."""

    def __init__(self, text: str | None = None) -> None:
        super().__init__(
            text
            or "the handler returned, but its transaction was aborted or had ended. Hint: let "
            "database errors propagate or use a savepoint, and do not commit or roll back"
        )


def sqlstate(error: BaseException) -> str:
    """Returns the SQLSTATE of `error` or of the driver error that it wraps, or ""."""
    seen: set[int] = set()
    cause: BaseException | None = error
    while cause is not None and id(cause) not in seen:
        seen.add(id(cause))
        code = getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None)
        if isinstance(code, str):
            return code
        cause = cause.__cause__
    return ""


def is_outage(error: BaseException) -> bool:
    """Returns whether PostgreSQL reported that it is unavailable, full or read-only."""
    return sqlstate(error).startswith(_OUTAGE)

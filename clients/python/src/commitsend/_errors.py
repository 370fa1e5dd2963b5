"""The package's errors, and the classification of the drivers' errors."""

from collections.abc import Iterator

MISSING_SCHEMA = ("3F000", "42883", "42P01")
MISSING_PRIVILEGE = "42501"
_OUTAGE = ("08", "53", "57P", "25006")

MYSQL_DOES_NOT_EXIST = 1305  # A procedure or a savepoint.
MYSQL_MISSING = (1046, 1146, MYSQL_DOES_NOT_EXIST)
MYSQL_DENIED = (1044, 1142, 1143, 1370)
_MYSQL_OUTAGE = (
    *(1020, 1205, 1213, 3101),  # A conflict with another transaction.
    *(1290, 1792, 1836),  # A read-only server.
    *(1021, 1114, 1040, 1203, 1226),  # A full disk, or too many connections.
    *(1053, 1180, 1317, 1927, 3100, 4031),  # A shutdown, a failed commit or a killed connection.
)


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


def mysql_number(error: BaseException) -> int:
    """Returns the MySQL error number of `error` or of the driver error that it wraps, or 0."""
    return next(_mysql_numbers(error), 0)


def _mysql_numbers(error: BaseException) -> Iterator[int]:
    # After a deadlock, the rollback to a savepoint fails too and has the deadlock as its context.
    seen: set[int] = set()
    cause: BaseException | None = error
    while cause is not None and id(cause) not in seen:
        seen.add(id(cause))
        from_driver = type(cause).__module__.lower().startswith(("pymysql", "mysql"))
        if from_driver and cause.args and isinstance(cause.args[0], int):
            yield cause.args[0]
        cause = cause.__cause__ or cause.__context__


def is_outage(error: BaseException) -> bool:
    """Returns whether the server is unavailable, full or read-only, or MySQL had a conflict."""
    return sqlstate(error).startswith(_OUTAGE) or any(
        number in _MYSQL_OUTAGE for number in _mysql_numbers(error)
    )


def is_setup_error(error: BaseException) -> bool:
    """Returns whether the schema or a privilege is missing."""
    states, numbers = (*MISSING_SCHEMA, MISSING_PRIVILEGE), (*MYSQL_MISSING, *MYSQL_DENIED)
    return sqlstate(error) in states or mysql_number(error) in numbers

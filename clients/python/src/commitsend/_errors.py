"""The package's errors, and hints for the drivers' errors."""

MISSING_SCHEMA = ("3F000", "42883", "42P01")
MISSING_PRIVILEGE = "42501"

MYSQL_DOES_NOT_EXIST = 1305  # A procedure or a savepoint.
MYSQL_MISSING = (1046, 1146, MYSQL_DOES_NOT_EXIST)
MYSQL_DENIED = (1044, 1142, 1143, 1370)

# In place of a role's name: the statement needs the schema's owner.
OWNER = ""
FAKE_HINT = "In tests without PostgreSQL or MySQL, use commitsend.testing.FakeOutbox"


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
    seen: set[int] = set()
    cause: BaseException | None = error
    while cause is not None and id(cause) not in seen:
        seen.add(id(cause))
        from_driver = type(cause).__module__.lower().startswith(("pymysql", "mysql", "asyncmy"))
        if from_driver and cause.args and isinstance(cause.args[0], int):
            return cause.args[0]
        cause = cause.__cause__
    return 0


def is_setup_error(error: BaseException) -> bool:
    """Returns whether the schema or a privilege is missing."""
    states, numbers = (*MISSING_SCHEMA, MISSING_PRIVILEGE), (*MYSQL_MISSING, *MYSQL_DENIED)
    return sqlstate(error) in states or mysql_number(error) in numbers


# `outbox init` prepares a store for a relay, and tests run without the binary.
_IN_TESTS = "For a test database, call `commitsend.migrate` or `commitsend.aio.migrate` instead"


def add_hint(error: BaseException, schema: str, role: str = "outbox_writer") -> None:
    """Adds a note, once, to a driver error that means the setup is incomplete."""
    if sqlstate(error) in MISSING_SCHEMA:
        hint = (
            f'schema "{schema}" is missing or outdated in this database. Run `outbox init`. '
            + _IN_TESTS
        )
    elif role == OWNER and (
        sqlstate(error) == MISSING_PRIVILEGE or mysql_number(error) in MYSQL_DENIED
    ):
        hint = "connect as the owner of the outbox's tables"
    elif sqlstate(error) == MISSING_PRIVILEGE:
        hint = f"run `grant {role} to ROLE` for this connection's role"
    elif mysql_number(error) in MYSQL_MISSING:
        hint = (
            "connect to the outbox's database, and run `outbox migrate` or `outbox init` on it. "
            + _IN_TESTS
        )
    elif mysql_number(error) in MYSQL_DENIED:
        hint = f"grant the role DATABASE_{role} to this login as a default role"
    else:
        return
    if f"Hint: {hint}" not in getattr(error, "__notes__", ()):
        error.add_note(f"Hint: {hint}")

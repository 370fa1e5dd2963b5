"""The statements of the producer and the inbox, independent of any driver."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from ._envelope import require_uuid
from ._errors import (
    MISSING_PRIVILEGE,
    MISSING_SCHEMA,
    MYSQL_DENIED,
    MYSQL_MISSING,
    mysql_number,
    sqlstate,
)
from ._message import Row, require_text

Rows = Sequence[Sequence[Any]]


@dataclass(frozen=True)
class Query:
    """A statement with `{schema}` for the schema and `{}` for each parameter."""

    template: str
    params: Sequence[Any] = ()
    schema: str = "outbox"
    role: str = "outbox_writer"

    def __post_init__(self) -> None:
        require_text("schema", self.schema)

    def numbered(self) -> str:
        """Returns the SQL with `$1` placeholders."""
        return self._render("${}", self.schema)

    def percent(self) -> str:
        """Returns the SQL with `%s` placeholders."""
        return self._render("%s", self.schema.replace("%", "%%"))

    def named(self) -> str:
        """Returns the SQL with `:p1` placeholders."""
        return self._render(":p{}", self.schema.replace(":", "\\:"))

    def _render(self, placeholder: str, schema: str) -> str:
        placeholders = (placeholder.format(n + 1) for n in range(len(self.params)))
        return self.template.format(*placeholders, schema='"' + schema.replace('"', '""') + '"')

    @contextmanager
    def hints(self) -> Iterator[None]:
        """Adds a note to a driver error that means the setup is incomplete."""
        try:
            yield
        except Exception as error:
            if sqlstate(error) in MISSING_SCHEMA:
                error.add_note(
                    f'Hint: schema "{self.schema}" is missing or outdated in this database. '
                    "Run `outbox init`"
                )
            elif sqlstate(error) == MISSING_PRIVILEGE:
                error.add_note(f"Hint: run `grant {self.role} to ROLE` for this connection's role")
            elif mysql_number(error) in MYSQL_MISSING:
                error.add_note("Hint: connect to the outbox's database, or run `outbox init` on it")
            elif mysql_number(error) in MYSQL_DENIED:
                error.add_note(
                    f"Hint: grant the role DATABASE_{self.role} to this login as a default role"
                )
            raise


# SQLAlchemy does not recognize a placeholder that `::` follows, hence `cast`.
_ENQUEUE = """
select {schema}.enqueue_bytes(
    cast({} as text), cast({} as bytea), cast({} as text), cast({} as text),
    cast({} as text)::jsonb,
    coalesce(cast({} as text)::timestamptz,
             clock_timestamp() + make_interval(secs => cast({} as float8))),
    coalesce(cast({} as text)::timestamptz,
             clock_timestamp() + make_interval(secs => cast({} as float8))),
    cast({} as text)::uuid)::text
"""

# The clock is read once, so that equal delays give equal times.
_ENQUEUE_MANY = """
select unnest(ids)::text from (
    select {schema}.enqueue_many_bytes(
        array_agg(topic order by n), array_agg(payload order by n),
        array_agg(content_type order by n), array_agg(key order by n),
        array_agg(headers::jsonb order by n),
        array_agg(coalesce(deliver_after::timestamptz, now + make_interval(secs => delay))
                  order by n),
        array_agg(coalesce(expires_at::timestamptz, now + make_interval(secs => expires_in))
                  order by n),
        array_agg(id::uuid order by n)) as ids
    from clock_timestamp() now, unnest(
        cast({} as text[]), cast({} as bytea[]), cast({} as text[]), cast({} as text[]),
        cast({} as text[]), cast({} as text[]), cast({} as float8[]), cast({} as text[]),
        cast({} as float8[]), cast({} as text[])
    ) with ordinality m(topic, payload, content_type, key, headers, deliver_after, delay,
                        expires_at, expires_in, id, n)
) enqueued
"""

# Fails in an aborted transaction, whose COMMIT would roll back and report success.
PROBE = Query("select 1")
IN_FAILED_TRANSACTION = "25P02"


def enqueue(rows: Sequence[Row], schema: str) -> Query:
    """Returns one statement that enqueues `rows` and yields a row with each ID."""
    if len(rows) == 1:
        return Query(_ENQUEUE, rows[0], schema)
    return Query(_ENQUEUE_MANY, [list(column) for column in zip(*rows, strict=True)], schema)


def accept(consumer: str, message_id: UUID | str, schema: str) -> Query:
    """Returns the statement that records a message in the inbox."""
    params = (require_text("consumer", consumer), str(require_uuid("message_id", message_id)))
    return Query("select {schema}.accept(cast({} as text), cast({} as text)::uuid)", params, schema)

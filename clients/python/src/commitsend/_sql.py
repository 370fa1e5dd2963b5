"""The statements of the producer and the inbox, independent of any driver."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import lru_cache
from typing import Any
from uuid import UUID

from ._envelope import require_uuid
from ._errors import add_hint
from ._message import Row, require_text

Rows = Sequence[Sequence[Any]]


@dataclass(frozen=True)
class Query:
    """A statement with `{schema}` for the schema and `{}` for each parameter."""

    template: str
    params: Sequence[Any] = ()
    schema: str = "outbox"
    role: str = "outbox_writer"
    # The public function that sends this statement, if it must run in a transaction.
    guard: str | None = None
    # It gives a message its place in the order of a key.
    is_ordered: bool = False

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
        return _render(self.template, len(self.params), placeholder, schema)

    @contextmanager
    def hints(self) -> Iterator[None]:
        """Adds a note to a driver error that means the setup is incomplete."""
        try:
            yield
        except Exception as error:
            add_hint(error, self.schema, self.role)
            raise


@lru_cache(maxsize=128)
def _render(template: str, count: int, placeholder: str, schema: str) -> str:
    placeholders = (placeholder.format(n + 1) for n in range(count))
    return template.format(*placeholders, schema='"' + schema.replace('"', '""') + '"')


# SQLAlchemy does not recognize a placeholder that `::` follows, hence `cast`.
_CONTENT = "cast({} as text), cast({} as bytea), cast({} as text), cast({} as text)"
_INSTANT = "cast({} as text)::timestamptz"
_FROM_NOW = "clock_timestamp() + make_interval(secs => cast({} as float8))"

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

_ACCEPT = """
select {schema}.accept(cast({} as text), cast({} as text)::uuid),
       pg_catalog.pg_current_xact_id_if_assigned()::text
"""

# Fails in an aborted transaction, whose COMMIT would roll back and report success.
TRANSACTION_ID = Query("select pg_catalog.pg_current_xact_id_if_assigned()::text")
IN_FAILED_TRANSACTION = "25P02"


def enqueue(rows: Sequence[Row], schema: str, allow_autocommit: bool) -> Query:
    """Returns one statement that enqueues `rows` and yields a row with each ID."""
    guard = None if allow_autocommit else "enqueue"
    if len(rows) == 1:
        return Query(*_enqueue_one(rows[0]), schema, guard=guard)
    columns = [list(column) for column in zip(*rows, strict=True)]
    return Query(_ENQUEUE_MANY, columns, schema, guard=guard)


def enqueue_nothing(schema: str) -> Query:
    """Returns a statement that needs what an enqueue needs, and writes nothing."""
    return Query("select {schema}.enqueue_many_bytes(null, null)::text", (), schema)


def _enqueue_one(row: Row) -> tuple[str, list[object]]:
    """An absent argument is a literal, because planning its expression would cost the server."""
    optional = (
        ("cast({} as text)::jsonb", None if row.headers == "{}" else row.headers),
        (_INSTANT, row.deliver_after) if row.delay is None else (_FROM_NOW, row.delay),
        (_INSTANT, row.expires_at) if row.expires_in is None else (_FROM_NOW, row.expires_in),
        ("cast({} as text)::uuid", row.id),
    )
    arguments = ", ".join("null" if value is None else sql for sql, value in optional)
    given = (value for _, value in optional if value is not None)
    return (
        f"select {{schema}}.enqueue_bytes({_CONTENT}, {arguments})::text",
        [row.topic, row.payload, row.content_type, row.key, *given],
    )


def accept(consumer: str, message_id: UUID | str, schema: str) -> Query:
    """Returns the statement that records a message in the inbox, and yields `TRANSACTION_ID`."""
    params = (require_text("consumer", consumer), str(require_uuid("message_id", message_id)))
    return Query(_ACCEPT, params, schema, guard="accept")

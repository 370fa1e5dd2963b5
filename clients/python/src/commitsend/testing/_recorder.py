"""Shows a test what the code under test enqueued, and the timers that it set."""

from .._drivers import AsyncConnection, SyncConnection, async_driver, sync_driver
from .._message import require_text
from .._sql import Query, Rows
from . import _memory
from ._message import EnqueuedMessage, to_messages

_ROLE = "outbox_reader"
_MARK = "select coalesce(max(seq), 0) from {schema}.message"
_SINCE = """
select id::text, topic, key, payload, coalesce(content_type, 'application/json'), headers::text,
       deliver_after, expires_at
from {schema}.message where seq > cast({} as bigint) order by seq
"""
_MYSQL_MARK = "select coalesce(max(n), 0) from outbox_message"
_MYSQL_SINCE = """
select id, topic, message_key, payload, content_type, headers, deliver_after, expires_at
from outbox_message where n > {} order by n
"""
_TIMER = """
select id::text, topic, key, payload, coalesce(content_type, 'application/json'), headers::text,
       fire_at, null
from {schema}.timer where name = cast({} as text)
"""
_MYSQL_TIMER = """
select id, topic, message_key, payload, content_type, headers, fire_at, null
from outbox_timer where name = unhex({})
"""


class capture:  # noqa: N801 (reads like a function, as `contextlib.suppress` does)
    """Yields a list that is filled, when the block ends, with the messages enqueued in it.

    Use `with` for a blocking connection and `async with` for an asyncio one. The list has the
    messages that `connection` can see: its own uncommitted ones, and all committed ones. The role
    must own the schema or be a member of `outbox_reader`.
    """

    def __init__(
        self, connection: "SyncConnection | AsyncConnection", *, schema: str = "outbox"
    ) -> None:
        self._connection = connection
        self._schema = schema
        self._mark = 0
        self._fake: _memory.Memory | None = None
        self._messages: list[EnqueuedMessage] = []

    def __enter__(self) -> list[EnqueuedMessage]:
        self._fake = _memory.active()
        if self._fake is not None:
            return self._start([[self._fake.last]])
        return self._start(_read(self._connection, self._query(_MARK), self._query(_MYSQL_MARK))[1])

    def __exit__(self, error_type: object, *_: object) -> None:
        if error_type is None and self._fake is not None:
            self._messages.extend(each.message for each in self._fake.since(self._mark))
        elif error_type is None:
            queries = (self._query(sql, self._mark) for sql in (_SINCE, _MYSQL_SINCE))
            self._messages.extend(to_messages(*_read(self._connection, *queries)))

    async def __aenter__(self) -> list[EnqueuedMessage]:
        self._fake = _memory.active()
        if self._fake is not None:
            return self.__enter__()
        return self._start(await _read_async(self._connection, self._query(_MARK)))

    async def __aexit__(self, error_type: object, *_: object) -> None:
        if self._fake is not None:
            self.__exit__(error_type)
        elif error_type is None:
            rows = await _read_async(self._connection, self._query(_SINCE, self._mark))
            self._messages.extend(to_messages(False, rows))

    def _query(self, sql: str, *params: object) -> Query:
        return Query(sql, params, self._schema, _ROLE)

    def _start(self, rows: Rows) -> list[EnqueuedMessage]:
        self._mark = rows[0][0]
        self._messages = []
        return self._messages


def pending_timer(
    connection: SyncConnection, name: str, *, schema: str = "outbox"
) -> EnqueuedMessage | None:
    """Returns the message of a timer that is waiting, or `None`.

    Its `deliver_after` is when the timer is due. The role needs the same privileges as `capture`.
    """
    postgres = Query(_TIMER, [require_text("name", name)], schema, _ROLE)
    if (fake := _memory.active()) is not None:
        return fake.pending_timer(name)
    mysql = Query(_MYSQL_TIMER, [name.encode().hex()], schema, _ROLE)
    return next(to_messages(*_read(connection, postgres, mysql)), None)


async def pending_timer_async(
    connection: AsyncConnection, name: str, *, schema: str = "outbox"
) -> EnqueuedMessage | None:
    """`pending_timer` for an asyncio connection."""
    if (fake := _memory.active()) is not None:
        return fake.pending_timer(require_text("name", name))
    rows = await _read_async(connection, Query(_TIMER, [require_text("name", name)], schema, _ROLE))
    return next(to_messages(False, rows), None)


# Each read has its own transaction or savepoint. A bare statement would leave an implicit
# transaction open, and the code under test could then not begin and commit its own.
def _read(connection: object, postgres: Query, mysql: Query) -> tuple[bool, Rows]:
    """Returns whether the server is MySQL, and the rows of its query."""
    driver = sync_driver(connection)
    with driver.transaction():
        result = driver.mysql, driver.fetch(mysql if driver.mysql else postgres)
    return result


async def _read_async(connection: object, query: Query) -> Rows:
    driver = async_driver(connection)
    async with driver.transaction():
        rows = await driver.fetch(query)
    return rows

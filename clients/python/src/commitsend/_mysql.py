"""The calls of the outbox's procedures on MySQL and MariaDB."""

import json
import os
import time
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from uuid import UUID, uuid4

from ._drivers import Driver
from ._errors import MYSQL_DOES_NOT_EXIST, TransactionAbortedError, mysql_number
from ._message import Row
from ._sql import Query

_CLOCK = Query("select timestampdiff(microsecond, '1970-01-01', utc_timestamp(6))")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def call(procedure: str, *arguments: object, role: str = "outbox_writer") -> Query:
    """Returns a CALL. Text and bytes travel as base64, which no character set changes."""
    values = [each.encode() if isinstance(each, str) else each for each in arguments]
    places = ", ".join("from_base64({})" if isinstance(each, bytes) else "{}" for each in values)
    params = [b64encode(each).decode() if isinstance(each, bytes) else each for each in values]
    return Query(f"call outbox_{procedure}({places})", params, role=role)


def enqueue(driver: Driver, rows: Sequence[Row]) -> list[UUID]:
    """Enqueues `rows` with one call and returns their IDs."""
    ids = [id_of(row) for row in rows]
    if len(rows) == 1:
        query = call("enqueue_bytes", *arguments(driver, rows[0], ids[0]))
    else:
        instant = _clock(driver, rows)
        batch = [
            {
                "topic": row.topic,
                "payload_base64": b64encode(row.payload).decode(),
                "content_type": row.content_type,
                "key": row.key,
                "headers": json.loads(row.headers) or None,
                "deliver_after": instant(row.deliver_after, row.delay),
                "expires_at": instant(row.expires_at, row.expires_in),
                "id": str(id),
            }
            for row, id in zip(rows, ids, strict=True)
        ]
        query = call("enqueue_many", json.dumps(batch, ensure_ascii=False))
    driver.fetch(query)
    return ids


def arguments(driver: Driver, row: Row, id: UUID) -> tuple[object, ...]:
    """Returns the arguments of `outbox_enqueue_bytes`."""
    instant = _clock(driver, [row])
    return (
        row.topic,
        row.payload,
        row.content_type,
        row.key,
        headers_of(row),
        instant(row.deliver_after, row.delay),
        instant(row.expires_at, row.expires_in),
        id.bytes,
    )


def id_of(row: Row) -> UUID:
    """Returns the row's ID, or a new one."""
    return uuid7() if row.id is None else UUID(row.id)


def headers_of(row: Row) -> str | None:
    """Returns null for no headers, which spares the procedure their validation."""
    return None if row.headers == "{}" else row.headers


def _clock(driver: Driver, rows: Sequence[Row]) -> Callable[[str | None, float | None], str | None]:
    """Returns a function that makes a time absolute. Reads the server's clock if `rows` need it."""
    now = _EPOCH
    if any(row.delay is not None or row.expires_in is not None for row in rows):
        now += timedelta(microseconds=int(driver.fetch(_CLOCK)[0][0]))

    def instant(absolute: str | None, seconds: float | None) -> str | None:
        return absolute if seconds is None else (now + timedelta(seconds=seconds)).isoformat()

    return instant


@contextmanager
def same_transaction(driver: Driver) -> Iterator[None]:
    """Raises `TransactionAbortedError` unless the transaction outlasts the block.

    A deadlock rolls the transaction back, and the next statement silently begins another one.
    Only the loss of a savepoint shows that.
    """
    name = f"commitsend_{uuid4().hex}"
    driver.fetch(Query(f"savepoint {name}"))
    yield
    try:
        driver.fetch(Query(f"release savepoint {name}"))
    except Exception as error:
        if mysql_number(error) != MYSQL_DOES_NOT_EXIST:
            raise
        raise TransactionAbortedError(
            "the handler returned, but its transaction had ended. Hint: let a deadlock error "
            "propagate, and do not commit, roll back or run DDL"
        ) from None


def in_transaction(driver: Driver) -> bool:
    """Returns whether a savepoint lasts. MySQL has no variable for the transaction's state."""
    try:
        with same_transaction(driver):
            return True
    except TransactionAbortedError:
        return False


def uuid7() -> UUID:
    """Returns a new message ID."""
    data = bytearray((time.time_ns() // 1_000_000).to_bytes(6) + os.urandom(10))
    data[6] = data[6] & 0x0F | 0x70
    data[8] = data[8] & 0x3F | 0x80
    return UUID(bytes=bytes(data))

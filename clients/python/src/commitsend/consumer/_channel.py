"""Receives PostgreSQL's notifications on a connection of psycopg, psycopg2 or asyncpg."""

import asyncio
import socket
import threading
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import Any, Protocol

from ._link import settle
from ._runtime import Runtime

_NAME = "outbox_inbox"
_LISTEN = f"listen {_NAME}"
# A pooler gives its clients a process id of its own.
_IS_DIRECT = "select 1 where pg_catalog.pg_backend_pid() = {:d}"
_STATEMENT_SECONDS = 10

Receiver = Callable[[str], None]


class Channel(Protocol):
    """Passes each payload to a receiver. The methods raise if the connection is lost."""

    async def is_direct(self) -> bool:
        """Returns False behind a pooler or a proxy. It must be the first call."""

    async def execute(self, statement: str) -> int:
        """Runs a statement. Returns 1 if that has selected one row."""

    async def listen_on(self, name: str) -> None:
        """Subscribes to another channel, whose name needs no quotes."""

    async def listen(self) -> None:
        """Subscribes. A further call only checks the connection."""

    async def receive(self, timeout: float) -> None:
        """Waits for notifications. It may return early."""

    def interrupt(self) -> None:
        """Ends the current and the next `receive`. Safe from any thread."""


def open_channel(
    raw: Any, runtime: Runtime, receiver: Receiver, cleanup: AsyncExitStack
) -> Channel | None:
    """Returns None for a connection that cannot listen."""
    # An engine's `creator` can return a connection of psycopg's or asyncpg's own pool.
    if getattr(raw, "_pool", None) or hasattr(raw, "_holder"):
        return None
    if hasattr(raw, "add_listener"):
        return _Asyncpg(raw, runtime, receiver)
    if hasattr(raw, "pgconn") or hasattr(raw, "pgconn_ptr"):
        return _Libpq(raw, runtime, receiver, cleanup)
    return None


class _Libpq:
    """Waits on the socket, because psycopg's own wait wakes ten times a second."""

    def __init__(
        self, raw: Any, runtime: Runtime, receiver: Receiver, cleanup: AsyncExitStack
    ) -> None:
        self._raw = raw
        self._runtime = runtime
        self._receiver = receiver
        # Unlike the connection, a duplicate of its socket is safe to use from other threads.
        self._socket = cleanup.enter_context(socket.socket(fileno=socket.dup(raw.fileno())))
        self._interrupted = False
        self._pgconn: Any = getattr(raw, "pgconn", None)  # psycopg2 has none.

    async def is_direct(self) -> bool:
        if self._pgconn is None:
            self._raw.autocommit = True
        else:
            await settle(self._raw.set_autocommit(True))
            self._raw.prepare_threshold = None
            self._pgconn.notify_handler = self._decode
        return await self.execute(_IS_DIRECT.format(self._raw.info.backend_pid)) == 1

    async def listen_on(self, name: str) -> None:
        await self.execute(f"listen {name}")

    async def listen(self) -> None:
        await self.execute(_LISTEN)
        self._read()

    async def receive(self, timeout: float) -> None:
        await self._runtime.readable(self._socket, timeout)
        if not self._interrupted:
            self._read()

    def interrupt(self) -> None:
        self._interrupted = True
        self._shut_down(socket.SHUT_RD)  # The driver can still end the session properly.

    async def execute(self, statement: str) -> int:
        timeout = threading.Timer(_STATEMENT_SECONDS, self._shut_down, [socket.SHUT_RDWR])
        timeout.daemon = True
        timeout.start()
        try:
            cursor = self._raw.cursor()
            await settle(cursor.execute(statement))
            return int(cursor.rowcount)
        finally:
            timeout.cancel()

    def _read(self) -> None:
        if self._pgconn is None:
            self._raw.poll()
            while self._raw.notifies:
                self._receiver(self._raw.notifies.pop().payload)
        else:
            self._pgconn.consume_input()
            while notification := self._pgconn.notifies():
                self._decode(notification)

    def _decode(self, notification: Any) -> None:
        encoding = self._raw.info.encoding.replace("ascii", "utf-8")  # SQL_ASCII passes any bytes.
        self._receiver(notification.extra.decode(encoding, "replace"))

    def _shut_down(self, how: int) -> None:
        with suppress(OSError):
            self._socket.shutdown(how)


class _Asyncpg:
    def __init__(self, raw: Any, runtime: Runtime, receiver: Receiver) -> None:
        self._raw = raw
        self._receiver = receiver
        self._signal = runtime.signal()
        raw.add_termination_listener(lambda _: self._signal.set())

    async def is_direct(self) -> bool:
        return await self.execute(_IS_DIRECT.format(self._raw.get_server_pid())) == 1

    async def execute(self, statement: str) -> int:
        return int(await self._raw.execute(statement, timeout=_STATEMENT_SECONDS) == "SELECT 1")

    async def listen_on(self, name: str) -> None:
        async with asyncio.timeout(_STATEMENT_SECONDS):
            await self._raw.add_listener(name, self._notified)

    async def listen(self) -> None:
        async with asyncio.timeout(_STATEMENT_SECONDS):
            await self._raw.add_listener(_NAME, self._notified)  # It sends nothing a second time.
            await self._raw.execute(_LISTEN)

    async def receive(self, timeout: float) -> None:
        await self._signal.wait(timeout)
        if self._raw.is_closed():
            raise ConnectionError("the connection was closed")

    def interrupt(self) -> None:
        self._signal.set()

    def _notified(self, _connection: object, _pid: int, _channel: str, payload: str) -> None:
        self._receiver(payload)

"""The test's HTTP servers: the webhook's receiver, and the pager that gets the alerts."""

import json
import socket
import threading
import time
from abc import ABC, abstractmethod
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Any

from ledger import OK, Ledger
from plan import HOOK

THROTTLED = 429


class Endpoint(ABC):
    """Each request is either answered and recorded, or neither, even while the server stops."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.lock = threading.Lock()
        self.sockets: set[socket.socket] = set()

    @abstractmethod
    def answer(self, body: Any) -> int: ...

    def is_up(self) -> bool:
        return bool(self.sockets)

    def start(self) -> None:
        listener = socket.create_server(("127.0.0.1", self.port))
        self.sockets.add(listener)
        threading.Thread(target=self.accept, args=[listener], daemon=True).start()

    def stop(self) -> None:
        with self.lock:
            for open_socket in self.sockets:
                with suppress(OSError):
                    open_socket.shutdown(socket.SHUT_RDWR)
            self.sockets.clear()

    def accept(self, listener: socket.socket) -> None:
        with listener, suppress(OSError):
            while True:
                connection, _ = listener.accept()
                with self.lock:
                    if listener in self.sockets:
                        self.sockets.add(connection)
                threading.Thread(target=self.serve, args=[connection], daemon=True).start()

    def serve(self, connection: socket.socket) -> None:
        with connection, connection.makefile("rb") as stream, suppress(OSError):
            while stream.readline():
                length = 0
                while header := stream.readline().strip():
                    if header.lower().startswith(b"content-length:"):
                        length = int(header.partition(b":")[2])
                body = stream.read(length)
                with self.lock:
                    if connection not in self.sockets or len(body) < length:
                        return
                    status = self.answer(json.loads(body)) if body else OK
                    head = f"HTTP/1.1 {status} -\r\ncontent-length: 0\r\n"
                    wait = "retry-after: 3600\r\n" * (status == THROTTLED)
                    connection.sendall(f"{head}{wait}\r\n".encode())


class Receiver(Endpoint):
    def __init__(self, port: int, ledger: Ledger) -> None:
        super().__init__(port)
        self.ledger = ledger
        # The status of every request during a bad deploy.
        self.rejects_with: int | None = None
        self.is_flaky = False
        self.throttles = False
        self.requests = 0

    def answer(self, body: Any) -> int:
        if self.throttles:
            return THROTTLED
        entry = self.ledger.entries[HOOK][body["n"]]
        status: int = self.rejects_with or body["answer"]
        if self.is_flaky and not entry.rejections and Random(body["n"]).random() < 0.3:
            status = 500 if status == OK else status
        self.requests += 1
        self.ledger.record_answer(entry, status)
        return status


@dataclass(frozen=True)
class Notification:
    kind: str
    destination: str | None
    cause: str | None
    state: str
    text: str
    received_at: float

    def __str__(self) -> str:
        cause = f" ({self.cause})" if self.cause else ""
        return f"{self.state} {self.kind}{cause} of {self.destination}: {self.text}"


class Pager(Endpoint):
    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.notifications: list[Notification] = []

    def answer(self, body: Any) -> int:
        identity = (body["kind"], body.get("destination"), body.get("cause"))
        self.notifications.append(Notification(*identity, body["state"], body["text"], time.time()))
        return OK

"""The bundled broker, with the test's own record of what it holds.

Two requests of the Kafka protocol suffice: one reads records, and one deletes them.
"""

import re
import shutil
import signal
import socket
import struct
import subprocess
import time
from dataclasses import dataclass, field

from ledger import Ledger
from plan import LOG, ROUTES
from product import TIMEOUT, Outbox, Process

FETCH, DELETE_RECORDS = (1, 4), (21, 0)
UNKNOWN_TOPIC = 3


@dataclass
class Partition:
    topic: str
    index: int
    # The offset after the last record that the test has read.
    end: int = 0
    # When a restore moved its end back, until the relay publishes to it again.
    shortened_at: float | None = None
    # Message numbers: those that it holds now, and those that it has ever acknowledged.
    present: set[int] = field(default_factory=set)
    acknowledged: set[int] = field(default_factory=set)


class Broker:
    def __init__(self, outbox: Outbox, port: int, ledger: Ledger) -> None:
        self.port, self.ledger = port, ledger
        self.data = outbox.directory / "log"
        arguments = ("broker", "--data-dir", str(self.data), "--listen", f"127.0.0.1:{port}")
        self.process = Process(outbox, *arguments, port=port)
        self.partitions = [Partition(topic, index) for topic in ROUTES[LOG] for index in (0, 1)]
        self.backed_up: list[tuple[int, set[int]]] = []
        # Message numbers that a restore has removed, and that retention has or would have.
        self.lost: set[int] = set()
        self.pruned: set[int] = set()
        self.has_pruned = False
        # The time of the last restore that the broker's offsets have shown to a relay.
        self.evident_loss_at = 0.0

    def present(self) -> set[int]:
        return set().union(*(partition.present for partition in self.partitions))

    def read(self) -> None:
        """Records each new record as sent."""
        for partition in self.partitions:
            while numbers := self.fetch(partition):
                self.evident_loss_at = max(self.evident_loss_at, partition.shortened_at or 0)
                partition.shortened_at = None
                partition.present |= numbers
                partition.acknowledged |= numbers
                self.lost -= numbers
                self.pruned -= numbers
                for number in numbers:
                    self.ledger.entries[LOG][number].end = "sent"

    def prune(self, partition: Partition) -> None:
        """Deletes the records that the test has read, as retention does."""
        if partition.end:
            body = self.naming(partition) + struct.pack(">qi", partition.end, 30_000)
            assert self.call(DELETE_RECORDS, body).endswith(b"\0\0"), "DeleteRecords failed"
            partition.present, self.has_pruned = set(), True
            self.pruned |= partition.acknowledged - self.present()

    def back_up(self) -> None:
        """Freezes the broker for the copy, which makes that a snapshot of the file system."""
        self.read()
        self.process.signal(signal.SIGSTOP)
        subprocess.run(["cp", "-a", self.data, f"{self.data}.backup"], check=True)
        self.process.signal(signal.SIGCONT)
        self.backed_up = [(partition.end, set(partition.present)) for partition in self.partitions]

    def restore(self) -> None:
        self.read()
        before = self.present()
        self.process.kill()
        shutil.rmtree(self.data)
        shutil.move(f"{self.data}.backup", self.data)
        for partition, (end, present) in zip(self.partitions, self.backed_up, strict=True):
            if end < partition.end:
                partition.shortened_at = time.time()
            partition.end, partition.present = end, present
        self.lost |= before - self.present()
        self.process.start()

    def fetch(self, partition: Partition) -> set[int]:
        limit = 1 << 26
        head = struct.pack(">iiiib", -1, 0, 0, limit, 0)
        name = self.naming(partition)
        response = self.call(FETCH, head + name + struct.pack(">qi", partition.end, limit))
        # The throttle time precedes the name. Two offsets, the aborted transactions and the size
        # of the records follow the error.
        (error,) = struct.unpack_from(">h", response, 4 + len(name))
        assert error in (0, UNKNOWN_TOPIC), f"Fetch failed with error {error} at {partition}"
        records, numbers = memoryview(response)[4 + len(name) + 26 :], set()
        while len(records) >= 27:
            first, size, last_delta = struct.unpack_from(">qi11xi", records)
            if len(records) < 12 + size:
                break
            numbers |= {int(n) for n in re.findall(rb'"n": ?(\d+)', records[: 12 + size])}
            partition.end, records = first + last_delta + 1, records[12 + size :]
        return numbers

    @staticmethod
    def naming(partition: Partition) -> bytes:
        topic = partition.topic.encode()
        return struct.pack(f">ih{len(topic)}sii", 1, len(topic), topic, 1, partition.index)

    def call(self, api: tuple[int, int], body: bytes) -> bytes:
        request = struct.pack(">hhih", *api, 0, 0) + body
        with socket.create_connection(("127.0.0.1", self.port), TIMEOUT) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            with connection.makefile("rb") as stream:
                (size,) = struct.unpack(">i", stream.read(4))
                return stream.read(size)[4:]

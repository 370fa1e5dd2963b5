"""The processes of one consumer, and a ledger of what was sent to them."""

import itertools
import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from brokers import Record, record
from scenario import KEYS, Broker, Db, Service, Start, dead_letters, with_attributes
from support import Process, unique, until

T = TypeVar("T")

# The driver's options for each kind of handler.
KINDS: dict[str, dict[str, int | str]] = {
    "single": {"WORKERS": 2},
    "batch": {"WORKERS": 2, "BATCH_SIZE": 4},
    "closing": {"WORKERS": 6, "CONNECTIONS": 2, "TRANSACTION": "closing"},
}


@dataclass(frozen=True)
class Member:
    process: Process
    kind: str
    instance: str

    @property
    def workers(self) -> int:
        return int(KINDS[self.kind]["WORKERS"])


class Fleet:
    def __init__(self, db: Db, broker: Broker, consume: Start, seed: int) -> None:
        print(f"OUTBOX_TEST_SEED={seed}")
        self.db, self.broker, self.consume = db, broker, consume
        self.chance = random.Random(seed)
        self.members: list[Member] = []
        # The event types that the producer sends, and that a process knows if it starts now.
        self.types = ["order.placed"]
        self.numbers = itertools.count()
        self.ledger: dict[str, list[int]] = {}
        # The numbers of the messages whose first attempt fails.
        self.failing: set[int] = set()

    def start(self, kind: str, *program: str | Path, instance: str | None = None) -> Member:
        instance = instance or unique("pod")
        options = {"INSTANCE": instance, "TYPES": ",".join(self.types), "SHUTDOWN_TIMEOUT_MS": 1000}
        self.members.append(
            Member(self.consume(*program, **options, **KINDS[kind]), kind, instance)
        )
        return self.members[-1]

    def stop(self, member: Member) -> None:
        self.until_ready(member)
        self.members.remove(member)
        member.process.stop()

    def kill(self, member: Member) -> None:
        self.members.remove(member)
        member.process.kill()

    def send(self, keys: Iterable[str], make: Callable[..., Record] = record) -> None:
        """Sends a message for each of `keys`. The event types take turns."""
        records = []
        for key, event_type in zip(keys, itertools.cycle(self.types)):
            n = next(self.numbers)
            self.ledger.setdefault(key, []).append(n)
            records.append(with_attributes(self.broker, make(key, n), type=event_type))
        self.broker.publish(records)

    def send_traffic(self) -> None:
        """Sends messages of uneven duration. A tenth fail once, and a third have the same key."""

        def uneven(key: str, n: int) -> Record:
            sleep_ms = self.chance.choice([0, 0, 0, 10, 10, 50, 300])
            if self.chance.random() < 0.1:
                self.failing.add(n)
                return record(key, n, sleep_ms=sleep_ms, result="fail", times=1)
            # A slow statement lets a kill hit a transaction that has written.
            slow = self.db.SLEEP.replace("3600", "0.02")
            return record(key, n, sleep_ms=sleep_ms, result=f"sql {slow}")

        self.send(self.chance.choices(KEYS + KEYS[:1] * 3, k=24), uneven)

    def until(self, condition: Callable[[], T], what: str) -> T:
        """Fails at once if a process exits or a message is dead-lettered."""

        def check() -> T:
            exited = [one for one in self.members if one.process.child.poll() is not None]
            assert not exited, f"{exited} exited before {what}"
            assert not self.db.count("inbox_dead"), f"dead letters: {dead_letters(self.db)}"
            return condition()

        return until(check, what)

    def until_ready(self, member: Member) -> None:
        self.until(lambda: "running" in member.process.lines("health"), f"{member} is ready")

    def caller(self, service: Service) -> Member:
        """Waits until a handler calls the service, and returns its process."""
        return self.until(
            lambda: [one for one in self.members if service.callers(one.process)],
            "a handler calls the service",
        )[0]

    def until_applied(self, but: int = 0) -> None:
        count = sum(map(len, self.ledger.values())) - but
        self.until(lambda: self.db.applied() >= count, f"all but {but} messages are applied")

    def check_ledger(self) -> None:
        """Stops the processes. Each message was applied once, in its key's order."""
        self.until_applied()
        for member in list(self.members):
            self.stop(member)
        applied = self.db.by_key()
        assert applied == self.ledger, f"applied {applied}, but sent {self.ledger}"
        assert not self.db.count("inbox_deferred"), "messages are left in the queue"

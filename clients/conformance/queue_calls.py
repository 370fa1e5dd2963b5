"""Calls the queue's SQL functions as a relay, a runtime and an operator would, on any database."""

import json
import uuid
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from hashlib import sha256
from typing import Any, NamedTuple

from database import Database, MySql

ENVELOPE = b'{"topic": "t", "headers": {}, "time": "2026-03-01T08:30:00Z"}'


@dataclass(frozen=True)
class Message:
    key: str | None
    n: int
    id: uuid.UUID = field(default_factory=uuid.uuid4)
    redelivery: str = ""
    expires_ms: int | None = None
    store: str | None = None

    @property
    def payload(self) -> bytes:
        return str(self.n).encode()

    @property
    def key_bytes(self) -> bytes | None:
        return None if self.key is None else self.key.encode()

    @property
    def lane(self) -> str:
        return self.id.hex if self.key is None else sha256(self.key.encode()).hexdigest()[:32]

    @property
    def reference(self) -> str:
        copy = sha256(self.payload + f"\n{self.redelivery}\n".encode())
        return self.id.hex + copy.hexdigest()[:32] + self.lane

    @property
    def appended_reference(self) -> str:
        """A destination passes the lane of the message's store. A runtime knows no stores."""
        if self.store is None or self.key is None:
            return self.reference
        return self.reference[:80] + sha256(f"{self.store}\n{self.key}".encode()).hexdigest()[:16]

    @property
    def headers(self) -> str:
        return json.dumps({} if self.store is None else {"outbox-store": self.store})

    @property
    def envelope(self) -> bytes:
        return ENVELOPE.replace(b"{}", self.headers.encode())

    @property
    def record(self) -> list[Any]:
        """The arguments of `inbox_requeue` from the topic to the time."""
        content = [self.key_bytes, self.payload, None, self.headers, self.envelope]
        return ["t", 0, self.n, *content, 1000 + self.n]

    def resent(self) -> "Message":
        return replace(self, redelivery="1")


class Job(NamedTuple):
    reference: str
    attempts: int
    payload: bytes
    envelope: bytes

    @property
    def n(self) -> int:
        return int(self.payload)


def text(value: Any) -> Any:
    """MySQL returns some texts as bytes."""
    return value.decode() if isinstance(value, bytes) else value


class Queue:
    """One process of the consumer `billing`."""

    def __init__(self, db: Database | MySql) -> None:
        self.db = db
        self.is_mysql = isinstance(db, MySql)
        self.run = uuid.uuid4().hex

    def call(self, name: str, *arguments: Any) -> list[dict[str, Any]]:
        marks = ", ".join(["%s"] * len(arguments))
        cursor = self.db.execute(f"{self.db.CALL} outbox.{name}({marks})", *arguments)
        names = [column[0] for column in cursor.description or ()]
        return [dict(zip(names, row, strict=True)) for row in cursor.fetchall()]

    def ask(self, name: str, jobs: Iterable[Job | Message], *more: Any, commit: bool = True) -> str:
        """Calls a function that takes references and returns a text, in a transaction."""
        self.db.execute("begin")
        [row] = self.call(name, "billing", "".join(job.reference for job in jobs), *more)
        if commit:
            self.db.execute("commit")
        return str(text(next(iter(row.values()))))

    def ids(self, *messages: Message) -> str | list[uuid.UUID]:
        ids = [one.id for one in messages]
        return "".join(one.hex for one in ids) if self.is_mysql else ids

    def batch(self, *messages: Message) -> list[Any]:
        """The arguments of `inbox_append` after the epoch."""
        if self.is_mysql:
            rows, data = [], bytearray()
            for one in messages:
                key = one.key_bytes
                sizes = [len(data), key and len(key), len(one.payload), len(one.envelope)]
                rows.append([one.appended_reference, one.n, 1000 + one.n, one.expires_ms, *sizes])
                data += (key or b"") + one.payload + one.envelope
            batch: list[Any] = [json.dumps(rows), bytes(data)]
        else:
            batch = [
                "".join(one.appended_reference for one in messages),
                [one.n for one in messages],
                [one.key_bytes for one in messages],
                [one.payload for one in messages],
                [one.envelope for one in messages],
                [1000 + one.n for one in messages],
                [one.expires_ms for one in messages],
            ]
        return batch

    def append(self, *messages: Message, epoch: int | None = 1) -> str:
        """Returns the verdicts, or the outcome if that is not `ok`."""
        name = "inbox_append_lanes" if self.is_mysql else "inbox_append"
        [row] = self.call(name, "billing", "store", "d", epoch, *self.batch(*messages))
        outcome = text(row["outcome"])
        return text(row["verdicts"] or "") if outcome == "ok" else outcome

    def fetch(self, rows: int = 256, held: str = "") -> list[Job]:
        return self.jobs(self.call("inbox_fetch", "billing", self.run, held, rows))

    def fetch_lanes(self, rows: int, lane_rows: int, held: str = "") -> list[Job]:
        return self.jobs(self.call("inbox_fetch_lanes", "billing", self.run, held, rows, lane_rows))

    def due(self) -> list[Job]:
        return self.jobs(self.call("inbox_due", "billing"))

    def jobs(self, rows: list[dict[str, Any]]) -> list[Job]:
        columns = (list(row.values()) for row in rows)
        return [Job(text(row[0]), row[1], bytes(row[6]), bytes(row[7])) for row in columns]

    def claim(self, *jobs: Job | Message, attempts: int | None = 0, commit: bool = True) -> str:
        return self.ask("inbox_claim", jobs, attempts, False, 60_000, commit=commit).split()[0]

    def record(self, *jobs: Message, limit: int = 0, alone: bool = False) -> str:
        return self.ask("inbox_record", jobs, self.run, limit, alone)

    def claim_recorded(self, *jobs: Message, attempts: int | None = None) -> str:
        return self.ask("inbox_claim_recorded", jobs, attempts, 60_000).split()[0]

    def peek(self, *jobs: Message, attempts: int | None = None, recorded: bool = False) -> str:
        return self.ask("inbox_peek", jobs, attempts, recorded)

    def draining(self, *messages: Message) -> str:
        return self.ask("inbox_draining", messages)

    def drain(self) -> list[int]:
        """Applies everything that can run, and returns the messages' numbers in that order."""
        applied = []
        while jobs := self.fetch():
            for job in jobs:
                assert self.claim(job, attempts=job.attempts) == "a"
                applied.append(job.n)
        return applied

    def requeue(
        self,
        one: Message,
        retry_ms: int | None,
        attempts: int | None = 0,
        uses_attempt: bool = True,
        block_key: bool = False,
        error: str | None = "failed",
    ) -> tuple[str, int | None]:
        """Reports a failed attempt of at most 4. Returns the outcome and the attempts used."""
        failure = [attempts, error, retry_ms, None, 4, uses_attempt, block_key]
        self.db.execute("begin")
        [row] = self.call("inbox_requeue", "billing", one.reference, *one.record, *failure)
        self.db.execute("commit")
        return text(row["outcome"]), row["attempts"]

    def defer(self, one: Message) -> str:
        """Moves a broker's message to the queue, as a runtime of release 1.0.0 does."""
        unfailed = [None, None, None, None, 4, 100, False]
        self.db.execute("begin")
        [row] = self.call("inbox_defer", "billing", one.reference, *one.record, *unfailed)
        self.db.execute("commit")
        return str(text(row["outcome"]))

    def redrive(self, letter: int, payload: bytes | None = None) -> str:
        arguments = (letter, payload, None) if self.is_mysql else ([letter], [payload], None)
        [row] = self.call("inbox_redrive", *arguments)
        return text(row["outcome"])

    def release(self, one: Message) -> None:
        self.call("inbox_release", "billing", self.ids(one), None)

    def heartbeat(self, instance: str = "one", event: str = "alive") -> bool:
        """A heartbeat that names no run. Returns whether the process must be careful."""
        [row] = self.call("inbox_heartbeat", "billing", instance, event, 0)
        return bool(*row.values())

    def report(self, event: str, instance: str = "one", interval_ms: int = 3_600_000) -> bool:
        """A heartbeat of this run. Returns whether it must be careful."""
        arguments = (instance, self.run, event, 0, interval_ms)
        [row] = self.call("inbox_run_heartbeat", "billing", *arguments)
        return bool(*row.values())

    def describe(self, **report: Any) -> Any:
        """A heartbeat of this run with a report. Returns the response."""
        self.report("alive")
        [row] = self.call("inbox_run_report", "billing", self.run, json.dumps(report))
        return json.loads(*row.values())

    def pass_time(self, seconds: int) -> None:
        """Moves every heartbeat and crash into the past."""
        schema, prefix = (self.db.name, "outbox_") if self.is_mysql else ("outbox", "")
        times = (
            "select column_name from information_schema.columns"
            " where table_schema = %s and table_name = %s and datetime_precision is not null"
        )
        for table in ("inbox_run", "inbox_process"):
            columns = [text(name) for (name,) in self.db.execute(times, schema, prefix + table)]
            changes = [f"{name} = {name} - interval '{seconds}' second" for name in columns]
            self.db.execute(f"update outbox.{table} set {', '.join(changes)}")

    def figures(self, *names: str) -> tuple[Any, ...]:
        [row] = self.call("inbox_queues")
        return tuple(text(row[name]) for name in names)

    def end_backoffs(self) -> None:
        self.db.execute(
            "update outbox.inbox_deferred set due_at = '2001-01-01' where due_at is not null"
        )

"""What the contract's scenarios share."""

import json
import uuid
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from brokers import Inbox, Kafka, RabbitMq, Record, record
from database import GATE, Database, MySql
from support import Process, outbox, unique

KEYS = [f"key-{n}" for n in range(8)]
POSITIONS = uuid.UUID("8f1f53b4-91d3-5f7e-a1d2-6c1b7c0e42aa")
ON_POSTGRES = ["postgres", "pgbouncer"]
ON_STORES = ["postgres", "mysql"]
ON_BROKERS = ["kafka", "rabbitmq"]
HOUR_MS = 3_600_000

Db = Database | MySql
Broker = Kafka | RabbitMq | Inbox
# The fixtures `consume` and `spawn`.
Start = Callable[..., Process]

on = pytest.mark.on


class Service:
    """An API that handlers call before they write. It responds when the scenario lets it."""

    def __init__(self, directory: Path) -> None:
        self.file = directory / unique("response")
        self.ids: set[str] = set()

    def record(self, key: str, n: int, **behavior: object) -> Record:
        """A record whose handler calls the service."""
        one = record(key, n, wait_for=str(self.file), **behavior)
        self.ids.add(str(one.id))
        return one

    def callers(self, consumer: Process) -> set[str]:
        """The ids of the messages whose handlers are waiting for the response."""
        running = Counter(consumer.lines("handler")) - Counter(consumer.lines("end"))
        return self.ids & set(running)

    def until_called(self, consumer: Process, count: int = 1) -> None:
        consumer.until(lambda: len(self.callers(consumer)) >= count, f"{count} handlers wait")

    def respond(self) -> None:
        self.file.touch()


def with_attributes(broker: Broker, one: Record, **attributes: str) -> Record:
    """Sets CloudEvents attributes, such as `type`."""
    prefix = "cloudEvents:" if isinstance(broker, RabbitMq) else "ce_"
    one.headers |= {prefix + name: value for name, value in attributes.items()}
    return one


def series(count, gate_at=None):
    """`count` records for each key. One record of the first key waits at the gate."""
    return [
        record(key, n, gate=GATE) if (key, n) == (KEYS[0], gate_at) else record(key, n)
        for n in range(count)
        for key in KEYS
    ]


def expect_series(db, consumer, count):
    consumer.until(lambda: db.applied() >= count * len(KEYS), "all records are applied")
    consumer.stop()
    assert db.by_key() == {key: list(range(count)) for key in KEYS}
    assert dead_letters(db) == []


def repair(db):
    """Makes the handler succeed from now on, as a corrected release would."""
    db.execute("insert into repaired values (1)")


def redrive(db, one, *flags):
    outbox("dead", "redrive", str(letter_of(db, one)["id"]), "--store", db.url, *flags)


def dead_letters(db):
    return json.loads(outbox("dead", "letters", "--json", "--store", db.url))["letters"]


def letter_of(db, one):
    [letter] = [letter for letter in dead_letters(db) if letter["message_id"] == str(one.id)]
    return letter


def until_reported(db, consumer):
    """Waits for a progress report that is newer than this call."""
    latest = "select max(reported_at) from outbox.inbox_consumer"
    before = db.value(latest)
    consumer.until(lambda: db.value(latest) != before, "it reports")


def runs(one, *consumers):
    """How often the handler was called for a record."""
    return sum(consumer.lines("handler").count(str(one.id)) for consumer in consumers)


def end_lines(db: Db, consumer: Process) -> list[str]:
    """The log lines about the consumer's end. A structured logger escapes their quotes."""
    lines = consumer.output().replace('\\"', '"').splitlines()
    return [line for line in lines if f'consumer "{db.name}" stopped' in line]


def health(consumer):
    return (consumer.lines("health") or [None])[-1]


def metric(consumer, name):
    """A counter of a driver that has stopped."""
    values = dict(line.split() for line in consumer.lines("metric"))
    return float(values.get(f"outbox.consumer.{name}", 0))


def problems(db):
    """What `outbox status` shows of the consumer's health."""
    status = json.loads(outbox("status", "--json", "--store", db.url))
    return next((one for one in status["consumer_health"] if one["consumer"] == db.name), {})

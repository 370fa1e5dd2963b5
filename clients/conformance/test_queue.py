"""The contract's scenarios for a consumer without a broker."""

import signal
import subprocess
import uuid
from pathlib import Path

import pytest

from brokers import Record, record
from database import GATE
from scenario import KEYS, ON_STORES, Broker, Db, Start, health, on, series
from support import Process, outbox


def deliver(db: Db, directory: Path, **brokers: str) -> None:
    """Runs a relay until it is done, with a destination for each further argument."""
    destinations = [
        f'[[destination]]\nname = "{name}"\ntopics = ["*"]\nbroker = "{url}"\n'
        for name, url in brokers.items()
    ]
    (directory / "outbox.toml").write_text("".join(destinations))
    outbox("relay", "--once", "--store", db.url, cwd=directory)


def held_at_the_gate(db: Db, broker: Broker, consume: Start) -> Process:
    """A process whose only worker is busy, while other keys wait."""
    db.close_gate()
    broker.publish([record("slow", 0, gate=GATE), *series(2)])
    consumer = consume(WORKERS=1, INSTANCE="first")
    consumer.until(db.is_handler_at_gate, "a handler is running")
    return consumer


@on(brokers=["inbox"])
def test_each_consumer_gets_every_message(
    db: Db, broker: Broker, consume: Start, tmp_path: Path
) -> None:
    records = series(3)
    for one in records:
        db.enqueue(broker.source, one)
    deliver(db, tmp_path, billing="inbox:billing", mail="inbox:mail")
    # The second has not started while the first works.
    for name in ("billing", "mail"):
        consumer = consume(CONSUMER=name, BROKER_URL=f"inbox:{name}")
        consumer.until(lambda: db.applied() >= len(records), f"{name} has applied all records")
        consumer.stop()
        assert db.by_key() == {key: [0, 1, 2] for key in KEYS}
        db.execute("delete from effect")
    assert db.count("inbox_deferred") == 0


@on(databases=["postgres"], brokers=["inbox"])
def test_url_of_another_consumers_queue_is_rejected(db: Db, broker: Broker, consume: Start) -> None:
    consumer = consume(BROKER_URL="inbox:another")
    assert consumer.exit_code() != 0
    assert "another" in consumer.output()


@on(brokers=["inbox"])
def test_processes_share_the_keys_and_run_each_message_once(
    db: Db, broker: Broker, consume: Start
) -> None:
    first = held_at_the_gate(db, broker, consume)
    # More than one process holds in memory.
    keys = [f"more-{n}" for n in range(200)]
    broker.publish(record(key, n) for n in range(2) for key in keys)
    second = consume(INSTANCE="second")
    second.until(lambda: second.lines("handler"), "the second process takes a share")
    db.open_gate()
    total = 1 + 2 * len(KEYS + keys)
    second.until(lambda: db.applied() >= total, "all records are applied")
    assert db.by_key() == {"slow": [0]} | {key: [0, 1] for key in KEYS + keys}
    assert len(first.lines("handler") + second.lines("handler")) == total


@on(brokers=["inbox"])
def test_slow_key_with_a_long_backlog_leaves_the_others_running(
    db: Db, broker: Broker, consume: Start
) -> None:
    db.close_gate()
    broker.publish([record("slow", 0, gate=GATE), *(record("slow", n) for n in range(1, 300))])
    consumer = consume()
    consumer.until(db.is_handler_at_gate, "a handler is running")
    broker.publish(series(1))
    consumer.until(lambda: db.applied() >= len(KEYS), "the other keys are applied")
    db.open_gate()
    consumer.until(lambda: db.applied() >= 300 + len(KEYS), "all records are applied")
    assert db.by_key() == {"slow": list(range(300))} | {key: [0] for key in KEYS}


@on(brokers=["inbox"])
def test_keys_of_a_frozen_process_pass_to_another(db: Db, broker: Broker, consume: Start) -> None:
    first = held_at_the_gate(db, broker, consume)
    first.child.send_signal(signal.SIGSTOP)
    second = consume(INSTANCE="second")
    second.until(lambda: db.applied() >= 2 * len(KEYS), "the other keys are applied")
    first.child.send_signal(signal.SIGCONT)
    db.open_gate()
    broker.publish([record("slow", 1), *(record(key, 2) for key in KEYS)])
    second.until(lambda: db.applied() >= 2 + 3 * len(KEYS), "all records are applied")
    first.stop()
    assert db.by_key() == {"slow": [0, 1]} | {key: [0, 1, 2] for key in KEYS}


@on(brokers=["inbox"])
def test_shutdown_releases_its_keys(db: Db, broker: Broker, consume: Start) -> None:
    consumer = held_at_the_gate(db, broker, consume)
    consumer.terminate()
    with pytest.raises(subprocess.TimeoutExpired):
        consumer.child.wait(1)
    db.open_gate()
    assert consumer.exit_code() == 0
    db.execute("begin")
    fetch = f"{db.CALL} outbox.inbox_fetch(%s, %s, '', 100)"
    fetched = db.execute(fetch, db.name, uuid.uuid4().hex).fetchall()
    db.execute("commit")
    assert len(fetched) == 1 + 2 * len(KEYS) - db.applied()


@on(databases=ON_STORES, brokers=["kafka"])
def test_handler_sees_the_same_message_as_from_kafka(
    db: Db, broker: Broker, consume: Start, tmp_path: Path
) -> None:
    records = [
        Record("schlüssel", '{"n": 1, "name": "Zoë"}'.encode(), {"x": "ü", "ce_type": "o.paid"}),
        Record(None, b"\xff\x00"),
        Record("/wA=", b"binary key", {"outbox-key-encoding": "base64"}),
        Record("deleted", b"", {"outbox-tombstone": "true"}),
    ]
    dead = record("k", 0, result="permanent")
    for one in [*records, dead]:
        db.enqueue(broker.source, one)
    queued, streamed = db.name, f"{db.name}_kafka"
    deliver(db, tmp_path, queue=f"inbox:{queued}", kafka=broker.url)
    seen = []
    for name, url in [(queued, "inbox:"), (streamed, broker.url)]:
        consumer = consume(CONSUMER=name, BROKER_URL=url)
        consumer.until(lambda: db.applied() >= len(records), "all records are applied")
        consumer.until(lambda consumer=consumer: consumer.lines("dead"), "one is dead-lettered")
        consumer.stop()
        columns = "id, topic, e.key, payload, attempt, tombstone, header_x"
        effects = set(db.execute(f"select {columns} from effect e"))
        seen.append((effects, sorted(consumer.lines("type"))))
        db.execute("delete from effect")
    assert seen[0] == seen[1]

    # The first consumer recognizes Kafka's copies, including that of its dead letter.
    moved = consume()
    moved.until(lambda: health(moved) == "running", "it has subscribed")
    moved.until(lambda: not broker.unacknowledged(queued), "it has read the topic")
    assert moved.lines("handler") == []

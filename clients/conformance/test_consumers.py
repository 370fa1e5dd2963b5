"""The scenarios that every language's consumer must pass, on Kafka and on RabbitMQ."""

import json
import re
import uuid

import pytest

from brokers import Kafka, RabbitMq, Record, record
from database import GATE
from support import outbox, variable

KEYS = [f"key-{n}" for n in range(8)]
POSITIONS = uuid.UUID("8f1f53b4-91d3-5f7e-a1d2-6c1b7c0e42aa")

only_kafka = pytest.mark.parametrize("broker", [Kafka], ids=["kafka"], indirect=True)
only_rabbitmq = pytest.mark.parametrize("broker", [RabbitMq], ids=["rabbitmq"], indirect=True)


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


def dead_letters(db):
    return json.loads(outbox("dead", "letters", "--json", "--store", db.url))["letters"]


def dead_count(db):
    return db.value("select count(*) from outbox.inbox_dead")


def test_duplicates_and_retries_keep_each_key_in_order(db, broker, consume):
    records = [
        record(key, n, result="fail", times=2) if n == index else record(key, n)
        for n in range(12)
        for index, key in enumerate(KEYS)
    ]
    twice = [copy for one in records for copy in (one, one)]
    broker.publish(twice + records + [record(key, 12) for key in KEYS])
    expect_series(db, consume(), 13)
    assert db.value("select count(*) from effect where attempt = 3") == len(KEYS)
    assert broker.unacknowledged(db.name) == 0


def test_kill_9_loses_nothing_and_applies_nothing_twice(db, broker, consume):
    db.close_gate()
    broker.publish(series(10, gate_at=4))
    first = consume()
    first.until(db.is_handler_at_gate, "a handler is running")
    # Two progress reports leave time to commit an offset past the unfinished record.
    for _ in range(2):
        now = db.value("select clock_timestamp()")
        reported = "select count(*) from outbox.inbox_consumer where reported_at > %s"
        first.until(lambda now=now, query=reported: db.value(query, now), "it reports")
    first.kill()
    db.open_gate()
    expect_series(db, consume(), 10)


def test_poison_is_dead_lettered_and_its_key_continues(db, broker, consume):
    poison = {result: record("k", -1, result=result) for result in ("fail", "permanent", "swallow")}
    broker.publish([record("k", 0), *poison.values(), record("k", 1)])
    consumer = consume()
    consumer.until(lambda: db.applied() >= 2, "the key continues")
    letters = {letter["message_id"]: letter for letter in dead_letters(db)}
    attempts = {result: letters[str(one.id)]["attempts"] for result, one in poison.items()}
    assert attempts == {"fail": 3, "permanent": 1, "swallow": 3}
    assert {(one["consumer"], one["topic"]) for one in letters.values()} == {
        (db.name, broker.source)
    }
    stored = "select key, payload from outbox.inbox_dead where message_id = %s"
    assert db.execute(stored, poison["fail"].id).fetchone() == (b"k", poison["fail"].payload)

    # A dead letter is not in the inbox, so a corrected copy is applied.
    broker.publish([Record("k", b'{"n": 2}', id=poison["fail"].id)])
    consumer.until(lambda: db.applied() >= 3, "the copy is applied")
    consumer.stop()
    assert db.by_key() == {"k": [0, 1, 2]}


def test_binary_headers_and_foreign_records_are_handled(db, broker, consume):
    odd = {"x": b"a\xff\x00b", "empty": b"", "null": None, "__proto__": b"\xed\xa0\x80"}
    if isinstance(broker, RabbitMq):
        odd |= {"number": 7, "table": {"nested": [1, "two"]}}
    binary = Record("k", b"\xff\x00", odd)
    dead = Record("k", b'{"result": "permanent"}', odd)
    foreign = [Record(None, b"no id", id=None), Record("k", b"other id", id="order-1")]
    broker.publish([binary, dead, *foreign, record("k", 1)])
    consumer = consume()
    consumer.until(lambda: db.applied() >= 4 and dead_count(db), "all records are handled")
    consumer.stop()
    seen = db.execute("select payload, header_x from effect where id = %s", binary.id).fetchone()
    assert seen == (binary.payload, "a\ufffdb")
    [letter] = dead_letters(db)
    assert letter["message_id"] == str(dead.id)
    assert "__proto__" in outbox("dead", "letter", str(letter["id"]), "--json", "--store", db.url)


@only_kafka
def test_tombstone_with_a_binary_key_is_identified_by_its_position(db, broker, consume):
    broker.publish([Record(b"\x00\xff", None, id=None)])
    consumer = consume()
    consumer.until(db.applied, "the tombstone is applied")
    id, *seen = db.execute("select id, key, payload, tombstone from effect").fetchone()
    assert seen == [b"\x00\xff", b"", True]
    positions = [f"{broker.source}\n{n}\n0" for n in range(Kafka.PARTITIONS)]
    assert id in [uuid.uuid5(POSITIONS, position) for position in positions]

    # `outbox dead redrive` recognizes a tombstone by this header.
    broker.publish([Record("poison", None)])
    consumer.until(lambda: dead_count(db), "a tombstone is dead-lettered")
    assert db.value("select headers ->> 'outbox-tombstone' from outbox.inbox_dead") == "true"


def test_database_outage_uses_no_attempt(db, broker, consume, consumer_url, proxy):
    link = proxy(consumer_url)
    link.down()
    db.close_gate()
    broker.publish(series(5, gate_at=2))
    consumer = consume(DATABASE_URL=link.url)
    consumer.until(lambda: link.rejected >= 2, "it retries its first connection")
    link.up()
    consumer.until(db.is_handler_at_gate, "a handler is running")
    link.down()
    consumer.until(lambda: link.rejected >= 5, "it reconnects more often than it has attempts")
    db.open_gate()
    link.up()
    expect_series(db, consumer, 5)
    assert db.value("select max(attempt) from effect") == 1


@only_rabbitmq
def test_lost_broker_connection_keeps_order(db, broker, consume, proxy):
    link = proxy(broker.url)
    db.close_gate()
    broker.publish(series(10, gate_at=4))
    consumer = consume(BROKER_URL=link.url)
    consumer.until(db.is_handler_at_gate, "a handler is running")
    link.down()
    db.open_gate()
    consumer.until(lambda: link.rejected, "it tries to reconnect")
    link.up()
    broker.publish(record(key, 10) for key in KEYS)
    expect_series(db, consumer, 11)


def test_progress_is_reported_and_shutdown_finishes_the_handler(db, broker, consume):
    broker.publish([record("k", 0)])
    consumer = consume()
    waiting = "select bool_or(waits_since is not null) from outbox.inbox_consumer"
    consumer.until(lambda: db.applied() and db.value(waiting) is False, "it reports no backlog")
    db.close_gate()
    broker.publish([record("k", 1, gate=GATE)])
    consumer.until(lambda: db.is_handler_at_gate() and db.value(waiting), "it reports a backlog")
    consumer.terminate()
    # A consumer that abandons its handler exits within this second.
    with pytest.raises(Exception, match="timed out"):
        consumer.child.wait(1)
    db.open_gate()
    assert consumer.exit_code() == 0
    assert db.by_key() == {"k": [0, 1]}
    assert broker.unacknowledged(db.name) == 0


@only_kafka
def test_missing_privilege_ends_the_consumer_without_dead_letters(db, broker, consume):
    db.execute("revoke execute on function outbox.accept from outbox_writer")
    broker.publish([record("k", 0)])
    consumer = consume()
    assert consumer.exit_code() != 0
    assert "outbox_writer" in consumer.output()
    assert (dead_count(db), broker.unacknowledged(db.name)) == (0, 1)


@only_kafka
def test_consumer_waits_for_members_with_another_assignment_strategy(db, broker, consume, package):
    unsupported = "cooperative-sticky" if package.name == "python" else "roundrobin"
    with broker.member(db.name, unsupported):
        consumer = consume()
        warning = re.compile("inconsistent.group.protocol|protocols are incompatible", re.I)
        consumer.until(lambda: warning.search(consumer.output()), "it logs the reason")
    broker.publish(series(1))
    expect_series(db, consumer, 1)


@pytest.mark.long
def test_handover_to_a_second_process_keeps_order(db, broker, consume, consumer_url, proxy):
    db.close_gate()
    broker.publish(series(40, gate_at=20))
    first = consume()
    first.until(db.is_handler_at_gate, "a handler is running")
    # Both processes report under the host's name, so only a connection shows that this one is up.
    link = proxy(consumer_url)
    second = consume(DATABASE_URL=link.url)
    second.until(lambda: link.sockets, "the second process connects")
    db.open_gate()
    first.stop()
    expect_series(db, second, 40)


@only_kafka
def test_every_format_of_the_relay_is_understood(db, broker, consume, spawn, tmp_path):
    formats = ["binary", "structured", "raw", "debezium"]
    destinations = "".join(
        f'[[destination]]\nname = "{name}"\ntopics = ["{name}"]\nbroker = "{broker.url}"\n'
        f'options = {{ format = "{name}", topic = "{broker.source}" }}\n'
        for name in formats
    )
    (tmp_path / "outbox.toml").write_text(destinations + '[relay]\nlisten = "127.0.0.1:0"\n')
    enqueue = "select outbox.enqueue(%s, jsonb_build_object('n', %s::int), key => 'k')"
    ids = {(db.value(enqueue, name, n), b"k", n) for n, name in enumerate(formats)}
    spawn(variable("OUTBOX_TEST_BINARY"), "relay", "--store", db.url)
    consumer = consume(ID_HEADER="id")
    consumer.until(lambda: db.applied() >= len(formats), "all formats are applied")
    assert set(db.execute("select id, key, n from effect")) == ids

"""The contract's scenarios for applying messages. `matrix.py` decides where each one runs."""

import json
import re
import uuid

import pytest

from brokers import Inbox, Kafka, RabbitMq, Record, record
from database import GATE
from scenario import (
    KEYS,
    ON_BROKERS,
    ON_POSTGRES,
    POSITIONS,
    dead_letters,
    expect_series,
    health,
    metric,
    on,
    series,
    until_reported,
)
from support import outbox, until, variable


def test_duplicates_and_retries_keep_each_key_in_order(db, broker, consume):
    records = [
        record(key, n, result="fail", times=2) if n == index else record(key, n)
        for n in range(12)
        for index, key in enumerate(KEYS)
    ]
    twice = [copy for one in records for copy in (one, one)]
    broker.publish(twice + records + [record(key, 12) for key in KEYS])
    consumer = consume()
    expect_series(db, consumer, 13)
    assert db.value("select count(*) from effect where attempt = 3") == len(KEYS)
    assert broker.unacknowledged(db.name) == 0
    assert metric(consumer, "applied") == 13 * len(KEYS)
    assert metric(consumer, "retries") == 2 * len(KEYS)
    # The destination appends no duplicate to a queue.
    assert isinstance(broker, Inbox) or metric(consumer, "duplicates") >= 2 * len(records)


@on(databases=ON_POSTGRES, brokers=ON_BROKERS)
def test_healthy_messages_write_only_their_inbox_rows(db, broker, consume):
    for table in ("inbox_deferred", "inbox_started", "inbox_final"):
        db.execute(f"alter table outbox.{table} add check (false)")
    broker.publish(series(3))
    expect_series(db, consume(), 3)
    broker.publish(record(key, 3) for key in KEYS)
    expect_series(db, consume(), 4)


def test_batch_is_split_until_the_failing_message_is_alone(db, broker, consume):
    poison = record(KEYS[0], -1, result="fail")
    records = series(30)
    records.insert(100, poison)
    broker.publish(records + records[:40])
    consumer = consume(BATCH_SIZE=16)
    consumer.until(lambda: db.applied() >= 30 * len(KEYS), "all records are applied")
    consumer.stop()
    assert db.by_key() == {key: list(range(30)) for key in KEYS}
    assert db.value("select max(attempt) from effect") == 1
    assert [(one["message_id"], one["attempts"]) for one in dead_letters(db)] == [
        (str(poison.id), 3)
    ]
    assert 1 < max(int(size) for size in consumer.lines("batch")) <= 16


def test_kill_9_loses_nothing_and_applies_nothing_twice(db, broker, consume):
    db.close_gate()
    broker.publish(series(10, gate_at=4))
    first = consume()
    first.until(db.is_handler_at_gate, "a handler is running")
    # Two progress reports leave time to commit an offset past the unfinished record.
    for _ in range(2):
        until_reported(db, first)
    first.kill()
    db.open_gate()
    expect_series(db, consume(), 10)


@on(brokers=ON_BROKERS)
def test_binary_headers_and_foreign_records_are_handled(db, broker, consume):
    odd = {"x": b"a\xff\x00b", "empty": b"", "null": None, "__proto__": b"\xed\xa0\x80"}
    if isinstance(broker, RabbitMq):
        odd |= {"number": 7, "table": {"nested": [1, "two"]}}
    binary = Record("k", b"\xff\x00", odd)
    # This one and those after it pass through inbox_deferred.
    retried = Record("k", b'{"result": "fail", "times": 1}', odd)
    dead = Record("k", b'{"result": "permanent"}', odd)
    foreign = [Record(None, b"no id", id=None), Record("k", b"other id", id="order-1")]
    broker.publish([binary, retried, dead, *foreign, record("k", 1)])
    consumer = consume()
    consumer.until(lambda: db.applied() >= 5 and db.count("inbox_dead"), "all records are handled")
    consumer.stop()
    for one in (binary, retried):
        seen = db.execute("select payload, header_x, topic from effect where id = %s", str(one.id))
        assert seen.fetchone() == (one.payload, "a\ufffdb", broker.source)
    [letter] = dead_letters(db)
    assert letter["message_id"] == str(dead.id)
    assert "__proto__" in outbox("dead", "letter", str(letter["id"]), "--json", "--store", db.url)


@on(brokers=["kafka"])
def test_tombstone_with_a_binary_key_is_identified_by_its_position(db, broker, consume):
    broker.publish([Record(b"\x00\xff", None, id=None)])
    consumer = consume()
    consumer.until(db.applied, "the tombstone is applied")
    id, *seen = db.execute("select id, e.key, payload, tombstone from effect e").fetchone()
    assert seen == [b"\x00\xff", b"", True]
    positions = [f"{broker.source}\n{n}\n0" for n in range(Kafka.PARTITIONS)]
    assert str(id) in [str(uuid.uuid5(POSITIONS, position)) for position in positions]

    # `outbox dead redrive` recognizes a tombstone by this header.
    broker.publish([Record("poison", None)])
    consumer.until(lambda: db.count("inbox_dead"), "a tombstone is dead-lettered")
    shown = outbox("dead", "letter", str(dead_letters(db)[0]["id"]), "--json", "--store", db.url)
    assert json.loads(shown)["headers"]["outbox-tombstone"] == "true"


@on(brokers=["kafka"])
def test_records_of_a_recreated_topic_are_not_taken_for_duplicates(db, broker, consume):
    broker.publish([Record("k", b'{"n": 0}', id=None)])
    first = consume()
    first.until(db.applied, "the first record is applied")
    first.stop()
    broker.delete_group(db.name)
    broker.close()
    until(lambda: broker.source not in broker.admin.list_topics().topics, "the topic is gone")
    broker.create()
    broker.publish([Record("k", b'{"n": 1}', id=None)])
    for last in (2, 3):
        broker.publish([record("k", last)])
        consumer = consume()
        consumer.until(lambda last=last: last in db.by_key()["k"], "it has read everything")
        consumer.stop()
        broker.delete_group(db.name)
    assert db.by_key() == {"k": [0, 1, 2, 3]}


@on(brokers=["rabbitmq"])
def test_lost_broker_connection_keeps_order(db, broker, consume, proxy):
    link = proxy(broker.url)
    db.close_gate()
    broker.publish(series(10, gate_at=4))
    consumer = consume(BROKER_URL=link.url)
    consumer.until(db.is_handler_at_gate, "a handler is running")
    link.down()
    db.open_gate()
    consumer.until(lambda: link.rejected, "it tries to reconnect")
    consumer.until(lambda: health(consumer) == "broker_unavailable", "it is unhealthy")
    link.up()
    broker.publish(record(key, 10) for key in KEYS)
    expect_series(db, consumer, 11)


def test_progress_is_reported_and_shutdown_finishes_the_handler(db, broker, consume):
    broker.publish([record("k", 0)])
    consumer = consume()
    waiting = "select count(waits_since) from outbox.inbox_consumer"
    consumer.until(lambda: db.applied() and db.count("inbox_consumer"), "it reports")
    consumer.until(lambda: not db.value(waiting), "it reports no backlog")
    consumer.until(lambda: health(consumer) == "running", "it is healthy")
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
    assert not db.value(waiting)
    assert broker.unacknowledged(db.name) == 0


@on(brokers=["kafka"])
def test_consumer_waits_for_members_with_another_assignment_strategy(db, broker, consume, runtime):
    unsupported = "roundrobin" if runtime in ("java", "typescript", "go") else "cooperative-sticky"
    with broker.member(db.name, unsupported):
        consumer = consume()
        warning = re.compile("inconsistent.group.protocol|protocols are incompatible", re.I)
        consumer.until(lambda: warning.search(consumer.output()), "it logs the reason")
    broker.publish(series(1))
    expect_series(db, consumer, 1)


@on(brokers=["rabbitmq"])
def test_shutdown_returns_its_messages_before_the_standby_gets_later_ones(db, broker, consume):
    db.close_gate()
    broker.publish([record("k", 0, gate=GATE), *(record("k", n) for n in range(1, 60))])
    first = consume(MAX_PENDING=30)
    first.until(db.is_handler_at_gate, "a handler is running")
    standby = consume(MAX_PENDING=30, INSTANCE="standby")
    standby.until(lambda: health(standby) == "running", "the standby has subscribed")
    first.terminate()
    db.open_gate()
    assert first.exit_code() == 0
    standby.until(lambda: db.applied() >= 60, "all records are applied")
    assert db.by_key() == {"k": list(range(60))}


def test_handover_to_a_second_process_keeps_order(db, broker, consume, proxy):
    db.close_gate()
    broker.publish(series(40, gate_at=20))
    first = consume()
    first.until(db.is_handler_at_gate, "a handler is running")
    # Both processes report under the host's name, so only a connection shows that this one is up.
    link = proxy(db.consumer_url)
    second = consume(DATABASE_URL=link.url)
    second.until(lambda: link.sockets, "the second process connects")
    db.open_gate()
    first.stop()
    expect_series(db, second, 40)


@on(databases=ON_POSTGRES, brokers=["kafka"])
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

"""A consumer survives change around it: in its topics, its group, its connections and its types."""

import contextlib
import json
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest

from brokers import Inbox, Kafka, RabbitMq, Record, record
from database import GATE, Database, as_superuser, url
from pooler import PgBouncer
from scenario import (
    ON_BROKERS,
    Broker,
    Db,
    Service,
    Start,
    health,
    on,
    runs,
    until_reported,
    with_attributes,
)
from support import Process, unique
from waking import Watched, until_listening

DISCOVERY_SECONDS = 30
WORKERS = 4

on_kafka = on(brokers=["kafka"])
directly = on(databases=["postgres"], brokers=["inbox"])


@pytest.fixture
def other_topic() -> Iterator[Kafka]:
    with contextlib.closing(Kafka()) as topic:
        yield topic


@pytest.fixture
def limited_login() -> Iterator[str]:
    """A role that may open a connection for each worker, and one more."""
    name = unique("limited")
    options = f"login password '{name}' connection limit {WORKERS + 1} in role outbox_writer"
    as_superuser(f"create role {name} {options}")
    yield name
    as_superuser(f"drop role {name}")


def until_applied(db: Db, consumer: Process, *keys: str) -> None:
    consumer.until(lambda: db.by_key().keys() >= set(keys), f"it has applied {keys}")


def start_at_the_end(db: Db, broker: Kafka, consume: Start, runtime: str) -> Process:
    """Starts a new group after the records with the key `old`. It gets records in partition 0."""
    # Rust has no option to start at the end, so its topic starts empty.
    for partition in range(0 if runtime.startswith("rust") else Kafka.PARTITIONS):
        broker.publish([record("old", partition)], partition)
    consumer = consume(START="now")
    consumer.until(lambda: health(consumer) == "running", "it has subscribed")

    def has_started() -> int:
        broker.publish([record("first", 0)], 0)
        until_reported(db, consumer)
        return db.applied()

    consumer.until(has_started, "it has applied a message")
    return consumer


def grow(broker: Kafka) -> list[str]:
    """Adds partitions, writes two records to each at once, and returns their keys."""
    keys = {partition: f"added-{partition}" for partition in broker.add_partitions(2)}
    for partition, key in keys.items():
        broker.publish([record(key, 0), record(key, 1)], partition)
    return list(keys.values())


def expect_added(db: Db, consumer: Process, keys: list[str]) -> None:
    consumer.until(lambda: all(db.by_key().get(key) == [0, 1] for key in keys), "all are applied")
    assert "old" not in db.by_key()


@on_kafka
def test_added_partitions_are_read_from_their_beginning(
    db: Db, broker: Kafka, consume: Start, runtime: str
) -> None:
    consumer = start_at_the_end(db, broker, consume, runtime)
    keys, added_at = grow(broker), time.monotonic()
    expect_added(db, consumer, keys)
    assert time.monotonic() - added_at < DISCOVERY_SECONDS


@on_kafka
def test_partitions_that_are_added_during_a_deploy_are_read_from_their_beginning(
    db: Db, broker: Kafka, consume: Start, runtime: str
) -> None:
    start_at_the_end(db, broker, consume, runtime).stop()
    keys = grow(broker)
    # This partition existed at the group's start, and the group has read nothing from it.
    broker.publish([record("quiet", 0)], 1)
    consumer = consume(START="now")
    until_applied(db, consumer, "quiet")
    expect_added(db, consumer, keys)


@on_kafka
def test_missing_topic_is_named_and_stops_no_other(
    db: Db, broker: Kafka, consume: Start, other_topic: Kafka
) -> None:
    other_topic.delete()
    consumer = consume(SOURCE=f"{broker.source},{other_topic.source}")
    expect_absence_and_return(db, consumer, broker, other_topic, mentions=0)


@on_kafka
def test_deleted_topic_is_named_and_stops_no_other(
    db: Db, broker: Kafka, consume: Start, other_topic: Kafka
) -> None:
    other_topic.publish([record("deleted", 0)], 0)
    consumer = consume(SOURCE=f"{broker.source},{other_topic.source}")
    until_applied(db, consumer, "deleted")
    consumer.until(lambda: not other_topic.unacknowledged(db.name), "it has committed")
    consumer.until(lambda: health(consumer) == "running", "it is healthy")
    mentions = warnings_about(other_topic, consumer)
    other_topic.delete()
    expect_absence_and_return(db, consumer, broker, other_topic, mentions)


def warnings_about(topic: Kafka, consumer: Process) -> int:
    """Counts the package's own warnings. Its Kafka client can name the topic sooner."""
    return sum(topic.source in line and "Hint" in line for line in consumer.output().splitlines())


def expect_absence_and_return(
    db: Db, consumer: Process, present: Kafka, absent: Kafka, mentions: int
) -> None:
    consumer.until(lambda: warnings_about(absent, consumer) > mentions, "it names the topic")
    consumer.until(lambda: health(consumer) not in (None, "running"), "it is not healthy")
    present.publish([record("present", 0)])
    until_applied(db, consumer, "present")
    until_reported(db, consumer)
    assert health(consumer) != "running"
    absent.create()
    # The consumer's position in a deleted topic is after this record.
    absent.publish([record("returned", 0)], 0)
    until_applied(db, consumer, "returned")
    consumer.until(lambda: health(consumer) == "running", "it is healthy")
    consumer.stop()


@on_kafka
@pytest.mark.parametrize(
    "kind",
    [{}, {"TRANSACTION": "none"}, {"TRANSACTION": "closing", "BALANCER": "range"}],
    ids=["transaction", "none", "closing"],
)
def test_rebalance_leaves_the_handlers_of_kept_partitions_running(
    db: Db, broker: Kafka, consume: Start, service: Service, kind: dict[str, object]
) -> None:
    calls = [service.record(f"slow-{n}", 0) for n in range(Kafka.PARTITIONS)]
    for partition, one in enumerate(calls):
        broker.publish([one], partition)
    first = consume(WORKERS=WORKERS, INSTANCE="first", **kind)
    service.until_called(first, len(calls))
    [member] = first.until(lambda: broker.assignments(db.name), "the group is stable")
    second = consume(INSTANCE="second", **kind)

    def kept_partitions() -> set[int] | None:
        members = broker.assignments(db.name)
        return members[member] if len(members) == 2 and all(members.values()) else None

    kept = second.until(kept_partitions, "both processes have partitions")
    broker.publish([record("after", 0)], min(kept))
    until_applied(db, first, "after")
    service.respond()
    until_applied(db, first, *(one.key for one in calls))
    for one in (calls[partition] for partition in kept):
        assert str(one.id) not in first.lines("cancelled")
        assert (runs(one, first, second), db.by_key()[one.key]) == (1, [0])
    first.until(lambda: not broker.unacknowledged(db.name), "every record is committed")


@on(brokers=["rabbitmq"])
@pytest.mark.parametrize("kind", [{}, {"TRANSACTION": "none"}], ids=["transaction", "none"])
def test_full_prefetch_leaves_a_slow_handler_running(
    db: Db, broker: RabbitMq, consume: Start, service: Service, kind: dict[str, object]
) -> None:
    slow = service.record("k", 0)
    broker.publish(
        [slow, record("clock", 0, sleep_ms=3000), *(record("k", n) for n in range(1, 40))]
    )
    consumer = consume(MAX_PENDING=8, **kind)
    until_applied(db, consumer, "clock")
    service.respond()
    consumer.until(lambda: db.applied() >= 41, "the backlog is applied")
    assert db.by_key()["k"] == list(range(40))
    assert (consumer.lines("cancelled"), runs(slow, consumer)) == ([], 1)


def test_follow_up_inherits_only_the_users_headers(db: Db, broker: Broker, consume: Start) -> None:
    typed = with_attributes(broker, record("k", 0, result="follow-up"), type="order.placed")
    # `apply` returns `follow-up` for a tombstone with this key.
    tombstone = Record("follow-up", b"", {"outbox-tombstone": "true"})
    binary = record("/wA=", 0, result="follow-up")
    binary.headers["outbox-key-encoding"] = "base64"
    if isinstance(broker, Kafka):
        tombstone.payload, binary.key = None, b"\xff\x00"
    parents = {"typed": typed, "tombstone": tombstone, "binary": binary}
    for tenant, one in parents.items():
        one.headers["tenant"] = tenant
    broker.publish(parents.values())
    consumer = consume(MAX_ATTEMPTS=1)
    consumer.until(lambda: db.applied() + db.count("inbox_dead") >= 3, "all have an outcome")
    rows = db.execute("select headers from outbox.message where topic = 'follow-up'")
    stored = [one if isinstance(one, dict) else json.loads(one) for (one,) in rows]
    assert sorted(headers["tenant"] for headers in stored) == sorted(parents)
    names = {name for headers in stored for name in headers}
    assert [name for name in names if name == "ce_type" or name.startswith("outbox-")] == []


@directly
def test_listener_gives_its_connection_to_a_worker(
    db: Database, broker: Inbox, consume: Start, limited_login: str, runtime: str
) -> None:
    db.close_gate()
    broker.publish(record(f"key-{n}", 0, gate=GATE) for n in range(100))
    # A pool of sqlx that may exceed the limit stalls by itself, and Rust has no pool of its own.
    pool = {"POOL_SIZE": WORKERS + 1} if runtime.startswith("rust") else {}
    consumer = consume(WORKERS=WORKERS, DATABASE_URL=url(db.name, limited_login), **pool)
    consumer.until(lambda: db.sessions(db.AT_GATE) == WORKERS, "each worker has a connection")
    until_reported(db, consumer)  # That needs the last one.
    db.open_gate()
    consumer.until(lambda: db.applied() >= 100, "the backlog is applied")
    consumer.stop()
    assert (db.applied(), db.value("select max(attempt) from effect")) == (100, 1)


@directly
def test_consumer_listens_through_a_pooler_in_session_mode(
    db: Database, consume: Start, login: str
) -> None:
    with contextlib.closing(PgBouncer(login, "session")) as pooler:
        consumer = Watched(db, consume, LISTEN=pooler.url(db.consumer_url))
        until_listening(db, consumer.process)
        consumer.until_fetching_seldom()
        consumer.until_fetching_often("outbox billing")
        consumer.stop()


@directly
def test_consumer_polls_through_a_pooler_in_transaction_mode(
    db: Database, consume: Start, login: str, pooler: PgBouncer
) -> None:
    consumer = Watched(db, consume, LISTEN=pooler.url(db.consumer_url))
    process = consumer.process
    # It polls during its probe too, so only the rate after the warning shows its decision.
    process.until(lambda: "pooler" in process.output().lower(), "it names the cause")
    consumer.until_fetching_often()
    consumer.expect_message_without_notification()
    consumer.stop()


@on(brokers=ON_BROKERS)
def test_unknown_type_gives_one_warning_that_names_the_option(
    db: Db, broker: Broker, consume: Start
) -> None:
    def warnings(types: list[str], **options: str) -> list[str]:
        # An old message uses its attempts, so its dead letter shows that it was retried.
        hour_ago = f"{datetime.now(UTC) - timedelta(hours=1):%Y-%m-%dT%H:%M:%SZ}"
        dead = db.count("inbox_dead") + len(types)
        broker.publish(
            with_attributes(broker, record(name, 0), type=name, time=hour_ago) for name in types
        )
        consumer = consume(TYPES="order.paid", MAX_ATTEMPTS=3, **options)
        consumer.until(lambda: db.count("inbox_dead") == dead, "all have used their attempts")
        consumer.stop()
        lines = consumer.output().lower().splitlines()
        return [line for line in lines if "onunknowntype" in line.replace("_", "")]

    viewed_or_liked = warnings(["order.viewed", "order.viewed", "order.liked"])
    assert ["ignore" in line for line in viewed_or_liked] == [True, True]
    assert warnings(["order.viewed"], ON_UNKNOWN_TYPE="retry") == []

"""The contract's scenarios for handlers that report an outage, or ask for a later retry."""

import re
import time

from brokers import record
from scenario import (
    HOUR_MS,
    KEYS,
    Broker,
    Db,
    Start,
    dead_letters,
    metric,
    repair,
    runs,
    series,
    until_reported,
)

OUTAGE = "the scenario asked for an outage"


def test_postponed_message_uses_no_attempt_and_holds_only_its_key(
    db: Db, broker: Broker, consume: Start
) -> None:
    heads = [
        record("down", 0, result="unavailable"),
        record("limited", 0, result="retry-after 100"),
        record("negative", 0, result="retry-after -5"),
        record("failed", 0, result="fail", times=1, later="retry-after 100"),
    ]
    broker.publish([*heads, *(record(one.key, 1) for one in heads), *series(2)])
    began = time.monotonic()
    consumer = consume(MAX_ATTEMPTS=2)
    consumer.until(lambda: min(runs(one, consumer) for one in heads) >= 3, "each is retried")
    consumer.until(lambda: db.applied() >= 2 * len(KEYS), "the other keys are applied")
    assert db.by_key() == {key: [0, 1] for key in KEYS}
    assert set(consumer.lines("health")) - {"starting"} == {"running"}

    repair(db)
    consumer.until(lambda: db.applied() >= 2 * len(KEYS + heads), "all are applied")
    consumer.stop()
    assert db.by_key() == {key: [0, 1] for key in KEYS + [one.key for one in heads]}
    attempts = [db.value("select attempt from effect where id = %s", str(one.id)) for one in heads]
    assert (attempts, dead_letters(db)) == ([1, 1, 1, 2], [])
    failures = sum(runs(one, consumer) - 1 for one in heads)
    assert (metric(consumer, "retries"), metric(consumer, "postponed")) == (1, failures - 1)
    warnings = [line for line in consumer.output().splitlines() if OUTAGE in line]
    assert sum("unavailable" in line for line in warnings) >= 1
    assert sum("unavailable" in line for line in warnings) <= 1 + (time.monotonic() - began) // 10


def test_delay_is_not_cut_short_by_the_backoff_or_a_restart(
    db: Db, broker: Broker, consume: Start
) -> None:
    waiting = record("k", 0, result=f"retry-after {HOUR_MS}")
    broker.publish([waiting, record("k", 1)])
    first = consume(MAX_ATTEMPTS=1)
    stored = "select count(*) from outbox.inbox_deferred where due_at is not null and attempts = 0"
    first.until(lambda: runs(waiting, first) and db.value(stored), "it waits in the database")
    first.stop()
    repair(db)
    broker.publish([record("other", 0)])
    second = consume()
    second.until(db.applied, "another key is applied")
    for _ in range(2):
        until_reported(db, second)
    assert (db.by_key(), runs(waiting, first, second)) == ({"other": [0]}, 1)


def test_delay_that_is_a_timestamp_becomes_the_longest_backoff(
    db: Db, broker: Broker, consume: Start
) -> None:
    mistaken = record("k", 0, result=f"retry-after {time.time_ns() // 1_000_000}")
    broker.publish([mistaken])
    consumer = consume(MAX_ATTEMPTS=1)
    consumer.until(lambda: runs(mistaken, consumer) >= 2, "it is retried")
    repair(db)
    consumer.until(db.applied, "it is applied")
    assert re.search("max.?backoff|timestamp", consumer.output(), re.IGNORECASE)


def test_postponed_batch_is_not_split(db: Db, broker: Broker, consume: Start) -> None:
    broker.publish(record(f"k{n}", 0, result=f"retry-after {HOUR_MS}") for n in range(40))
    consumer = consume(WORKERS=1, BATCH_SIZE=16, MAX_ATTEMPTS=1)
    stored = "select count(*) from outbox.inbox_deferred where due_at is not null and attempts = 0"
    consumer.until(lambda: db.value(stored) == 40, "all wait in the database")
    consumer.stop()
    sizes = [int(size) for size in consumer.lines("batch")]
    assert sum(sizes) == 40 and max(sizes) > 1
    assert (metric(consumer, "postponed"), metric(consumer, "retries")) == (40, 0)


def test_batches_keep_their_order_through_an_outage(db: Db, broker: Broker, consume: Start) -> None:
    broker.publish(record(key, n, result="unavailable") for n in range(10) for key in KEYS)
    consumer = consume(BATCH_SIZE=16, MAX_ATTEMPTS=1)

    def has_retried():
        return len(consumer.lines("handler")) > len(set(consumer.lines("handler")))

    consumer.until(has_retried, "a batch is retried")
    repair(db)
    consumer.until(lambda: db.applied() >= 10 * len(KEYS), "all are applied")
    assert db.by_key() == {key: list(range(10)) for key in KEYS}
    assert (db.value("select max(attempt) from effect"), dead_letters(db)) == (1, [])

"""A handler without a transaction runs at least once, and its closing transaction exactly once."""

import signal
from collections.abc import Callable

from brokers import record
from database import GATE
from proxy import Proxy
from scenario import (
    HOUR_MS,
    KEYS,
    ON_BROKERS,
    ON_STORES,
    Broker,
    Db,
    Service,
    Start,
    expect_series,
    letter_of,
    metric,
    on,
    repair,
    runs,
    series,
    until_reported,
)

LEASE_MS = 5000
# Those for fetches, heartbeats and the claims of finished messages.
OWN_CONNECTIONS_MAX = 3


@on(databases=ON_STORES)
def test_hundred_handlers_share_two_connections(
    db: Db, broker: Broker, consume: Start, service: Service
) -> None:
    keys = [f"key-{n}" for n in range(100)]
    db.close_gate()
    broker.publish(service.record(key, 0, gate=GATE) for key in keys)
    consumer = consume(TRANSACTION="closing", WORKERS=100, CONNECTIONS=2)
    service.until_called(consumer, 100)
    service.respond()
    consumer.until(lambda: not service.callers(consumer), "every handler wants a transaction")
    consumer.until(lambda: db.sessions(db.AT_GATE) >= 2, "both connections are in use")
    for _ in range(2):
        until_reported(db, consumer)
    assert db.sessions(db.AT_GATE) == 2
    assert db.sessions() <= 2 + OWN_CONNECTIONS_MAX
    db.open_gate()
    consumer.until(lambda: db.applied() >= 100, "all are applied")
    assert db.by_key() == {key: [0] for key in keys}
    assert len(consumer.lines("handler")) == 100


def test_order_attempts_and_dead_letters_are_as_with_a_transaction(
    db: Db, broker: Broker, consume: Start
) -> None:
    _, failing, rejected, limited = heads = [
        record("flaky", 0, result="fail", times=1),
        record("failing", 0, result="fail"),
        record("rejected", 0, result="permanent"),
        record("limited", 0, result="retry-after 200"),
    ]
    broker.publish([*heads, *(record(one.key, 1) for one in heads)])
    consumer = consume(TRANSACTION="none", MAX_ATTEMPTS=2)
    followers = "select count(*) from effect where n = 1"
    consumer.until(lambda: db.value(followers) >= 3, "three keys continue")
    consumer.until(lambda: runs(limited, consumer) >= 3, "the fourth is postponed")
    repair(db)
    consumer.until(lambda: db.value(followers) >= 4, "every key continues")
    consumer.stop()
    # Nothing rolls a failed call back.
    calls = {"flaky": 2, "failing": 2, "rejected": 1, "limited": runs(limited, consumer)}
    assert db.by_key() == {key: [0] * count + [1] for key, count in calls.items()}
    assert [letter_of(db, one)["attempts"] for one in (failing, rejected)] == [2, 1]
    assert (metric(consumer, "applied"), broker.unacknowledged(db.name)) == (6, 0)


def test_failed_closing_transaction_of_a_batch_is_rolled_back_and_split(
    db: Db, broker: Broker, consume: Start
) -> None:
    poison, records = record(KEYS[0], -1, result="fail"), series(6)
    broker.publish([*records[:20], poison, *records[20:]])
    consumer = consume(TRANSACTION="closing", BATCH_SIZE=8, WORKERS=2)
    consumer.until(lambda: db.applied() >= len(records), "the others are applied")
    assert db.by_key() == {key: [*range(6)] for key in KEYS}
    assert db.value("select max(attempt) from effect") == 1
    assert letter_of(db, poison)["attempts"] == 3


def test_kill_repeats_the_call_but_not_the_closing_transaction(
    db: Db, broker: Broker, consume: Start
) -> None:
    db.close_gate()
    records = series(3, gate_at=1)
    committed, interrupted = records[0], records[len(KEYS)]
    broker.publish(records)
    first = consume(TRANSACTION="closing")
    first.until(db.is_handler_at_gate, "a closing transaction has written")
    first.kill()
    db.open_gate()
    second = consume(TRANSACTION="closing")
    expect_series(db, second, 3)
    assert [runs(one, first, second) for one in (committed, interrupted)] == [1, 2]


@on(brokers=ON_BROKERS)
def test_duplicate_from_a_broker_does_not_reach_the_handler(
    db: Db, broker: Broker, consume: Start
) -> None:
    records = series(3)
    twice = [copy for one in records for copy in (one, one)]
    broker.publish(twice + records + [record(key, 3) for key in KEYS])
    consumer = consume(TRANSACTION="none", BATCH_SIZE=4)
    expect_series(db, consumer, 4)
    assert metric(consumer, "duplicates") == 2 * len(records)


@on(brokers=ON_BROKERS)
def test_dropped_connection_does_not_repeat_the_call(
    db: Db, broker: Broker, consume: Start, service: Service, proxy: Callable[[str], Proxy]
) -> None:
    link, charge = proxy(db.consumer_url), service.record("k", 0)
    broker.publish([charge])
    consumer = consume(TRANSACTION="closing", DATABASE_URL=link.url)
    service.until_called(consumer)
    link.down()
    service.respond()
    consumer.until(lambda: consumer.lines("end") and link.rejected, "it tries to reconnect")
    link.up()
    consumer.until(db.applied, "the closing transaction commits")
    assert (runs(charge, consumer), db.value("select attempt from effect")) == (1, 1)


@on(brokers=["inbox"])
def test_running_handler_keeps_its_lease_through_a_shutdown(
    db: Db, broker: Broker, consume: Start, service: Service
) -> None:
    slow, following = service.record("k", 0), record("k", 1)
    broker.publish([slow, following])
    first = consume(TRANSACTION="none", WORKERS=1, SHUTDOWN_TIMEOUT_MS=HOUR_MS, INSTANCE="first")
    service.until_called(first)
    first.terminate()
    broker.publish([record("clock", 0, sleep_ms=LEASE_MS + 1000)])
    second = consume(TRANSACTION="none", INSTANCE="second")
    second.until(db.applied, "a lease would have expired")
    service.respond()
    assert first.exit_code() == 0
    second.until(lambda: db.applied() >= 3, "the key continues")
    assert db.by_key() == {"clock": [0], "k": [0, 1]}
    assert [runs(one, second) for one in (slow, following)] == [0, 1]


@on(brokers=["inbox"])
def test_lost_lease_cancels_the_handler_and_uses_no_attempt(
    db: Db, broker: Broker, consume: Start, service: Service, proxy: Callable[[str], Proxy]
) -> None:
    link = proxy(db.consumer_url)
    broker.publish([service.record("k", 0), record("k", 1)])
    consumer = consume(TRANSACTION="closing", DATABASE_URL=link.url, MAX_ATTEMPTS=1)
    service.until_called(consumer)
    link.down()
    consumer.until(lambda: consumer.lines("cancelled"), "the handler is cancelled")
    link.up()
    service.respond()
    consumer.until(lambda: db.applied() + db.count("inbox_dead") >= 2, "both have an outcome")
    assert db.by_key() == {"k": [0, 1]}


@on(brokers=["inbox"])
def test_frozen_process_cannot_commit_what_another_has_applied(
    db: Db, broker: Broker, consume: Start, service: Service
) -> None:
    broker.publish([service.record("k", 0), record("k", 1)])
    first = consume(TRANSACTION="closing", MAX_ATTEMPTS=1, INSTANCE="first")
    service.until_called(first)
    first.child.send_signal(signal.SIGSTOP)
    second = consume(TRANSACTION="closing", INSTANCE="second")
    service.until_called(second)
    service.respond()
    second.until(lambda: db.applied() >= 2, "the key is applied")
    first.child.send_signal(signal.SIGCONT)
    first.until(lambda: first.lines("end"), "its handler continues")
    first.stop()
    assert (db.by_key(), db.count("inbox_dead")) == ({"k": [0, 1]}, 0)
    assert len(first.lines("handler")) == 1

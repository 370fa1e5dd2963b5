"""Only a message's own failure counts against it."""

import math
import signal
import uuid
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest

from brokers import Inbox, Record, record
from scenario import (
    KEYS,
    ON_BROKERS,
    Broker,
    Db,
    Service,
    Start,
    dead_letters,
    letter_of,
    on,
    series,
    until_reported,
    with_attributes,
)
from support import until


@pytest.fixture
def restart(db: Db, consume: Start) -> Start:
    """Starts a driver on a host where three runs have crashed, so it records every attempt."""
    start = f"{db.CALL} outbox.inbox_run_heartbeat(%s, 'host', %s, 'start', 0, 200)"
    for _ in range(3):
        db.execute("begin")
        db.execute(start, db.name, uuid.uuid4().hex).fetchall()
        db.execute("commit")
    return partial(consume, INSTANCE="host", MAX_ATTEMPTS=1)


def expect_culprit(db: Db, start: Start, fatal: Record, crashes_max: int) -> None:
    """Restarts the consumer until only `fatal` is dead, and `series(2)` is applied."""

    def is_done() -> bool:
        innocent = db.value("select count(*) from effect where n >= 0")
        return innocent >= 2 * len(KEYS) and db.count("inbox_dead") > 0

    for _ in range(crashes_max + 1):
        consumer = start()
        until(lambda child=consumer.child: child.poll() or is_done(), "it crashes or is done")
        if is_done():
            break
        assert consumer.exit_code() == -signal.SIGKILL
    assert [letter["message_id"] for letter in dead_letters(db)] == [str(fatal.id)]
    assert db.by_key() == {key: [0, 1] for key in KEYS}


def test_clean_restarts_do_not_count_against_a_slow_message(
    db: Db, broker: Broker, restart: Start, service: Service
) -> None:
    broker.publish([service.record("slow", 0)])
    for kind in ({}, {"TRANSACTION": "closing"}):
        consumer = restart(SHUTDOWN_TIMEOUT_MS=500, **kind)
        service.until_called(consumer)
        consumer.stop()
    consumer = restart()
    service.until_called(consumer)
    broker.publish([record("other", 0)])
    consumer.until(db.applied, "another key runs beside it")
    service.respond()
    consumer.until(lambda: db.applied() >= 2, "both are applied")
    assert (db.value("select max(attempt) from effect"), dead_letters(db)) == (1, [])


def test_crash_halves_the_suspects_and_leaves_other_workers_running(
    db: Db, broker: Broker, restart: Start, service: Service, tmp_path: Path
) -> None:
    # A full batch arrives while the only worker is busy.
    earlier = Service(tmp_path)
    broker.publish([earlier.record("earlier", 0)])
    first = restart(WORKERS=1, BATCH_SIZE=16)
    earlier.until_called(first)
    broker.publish(service.record("suspect", n) for n in range(16))
    for _ in range(4):
        until_reported(db, first)
    earlier.respond()
    service.until_called(first)
    first.kill()
    suspects = int(first.lines("batch")[-1])

    second = restart(WORKERS=2, BATCH_SIZE=16)
    service.until_called(second)
    assert 1 < int(second.lines("batch")[-1]) <= math.ceil(suspects / 2)
    broker.publish(series(1))
    second.until(lambda: db.applied() >= 1 + len(KEYS), "other keys run beside the suspects")
    assert isinstance(broker, Inbox) or db.count("inbox_deferred") == 0
    service.respond()
    second.until(lambda: db.applied() >= 17 + len(KEYS), "the suspects are applied")
    assert db.by_key() == {key: [0] for key in ["earlier", *KEYS]} | {"suspect": [*range(16)]}


def test_culprit_in_a_batch_is_found(db: Db, broker: Broker, restart: Start) -> None:
    fatal, records = record(KEYS[0], -1, result="crash"), series(2)
    broker.publish([*records[:3], fatal, *records[3:]])
    # It crashes among 4 messages, among 2, as the only suspect, and alone.
    expect_culprit(db, partial(restart, WORKERS=1, BATCH_SIZE=4), fatal, crashes_max=4)


def test_culprit_without_a_transaction_is_found(db: Db, broker: Broker, restart: Start) -> None:
    fatal = record(KEYS[0], -1, result="crash")
    broker.publish([fatal, *series(2)])
    expect_culprit(db, partial(restart, WORKERS=2, TRANSACTION="closing"), fatal, crashes_max=3)


@on(brokers=ON_BROKERS)
def test_unknown_type_uses_attempts_only_when_its_message_is_old(
    db: Db, broker: Broker, consume: Start
) -> None:
    hour_ago = f"{datetime.now(UTC) - timedelta(hours=1):%Y-%m-%dT%H:%M:%SZ}"
    young = with_attributes(broker, record("young", 0), type="order.refunded")
    old = with_attributes(broker, record("old", 0), type="order.refunded", time=hour_ago)
    known = [with_attributes(broker, record(key, 1), type="order.paid") for key in ("young", "old")]
    broker.publish([young, old, *known])
    patient = consume(TYPES="order.paid", MAX_ATTEMPTS=2)
    patient.until(db.applied, "the old message's key continues")
    patient.until(lambda: db.count("inbox_deferred") == 2, "the young message's key waits")
    patient.stop()
    assert (db.by_key(), letter_of(db, old)["attempts"]) == ({"old": [1]}, 2)

    strict = consume(TYPES="order.paid", ON_UNKNOWN_TYPE="dead_letter")
    strict.until(lambda: db.applied() >= 2, "the young message's key continues")
    letter = letter_of(db, young)
    assert letter["attempts"] == 1 and "order.refunded" in letter["error"]

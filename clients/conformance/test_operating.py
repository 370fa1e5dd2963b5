"""What each runtime shows to an operator, and how it responds to the operator's repairs."""

import json
from typing import Any

from brokers import Inbox, Record, record
from scenario import (
    HOUR_MS,
    Broker,
    Db,
    Service,
    Start,
    dead_letters,
    health,
    on,
    repair,
    runs,
    until_reported,
    with_attributes,
)
from support import Process, outbox

TRACE_BYTES = 8192
ODD_TYPE = "<b>o'r\"der\\ 😀"


def operate(db: Db, verb: str, *arguments: str) -> None:
    outbox(verb, db.name, *arguments, "--store", db.url)


def text(value: str | bytes) -> str:
    return value.decode() if isinstance(value, bytes) else value


def report(db: Db) -> dict[str, Any]:
    """The last report of the only process."""
    [stored] = db.execute("select report from outbox.inbox_run").fetchone() or [None]
    return stored if isinstance(stored, dict) else json.loads(stored or "{}")


def typed(broker: Broker, event_type: str, one: Record) -> Record:
    return with_attributes(broker, one, type=event_type)


def until_logged(consumer: Process, words: str) -> None:
    consumer.until(lambda: words in consumer.output(), f"it logs {words!r}")


def test_first_failure_has_its_type_and_a_bounded_trace(
    db: Db, broker: Broker, consume: Start
) -> None:
    hostile = "<script>'\\\x1b[2J\nforged line " + "é😀" * 2000
    failing = {
        "order.paid": record("a", 0, result="fail"),
        "order.dead": record("b", 0, result="permanent"),
        ODD_TYPE: record("c", 0, result=f"fail-with {hostile}"),
    }
    broker.publish([*(typed(broker, *pair) for pair in failing.items()), record("healthy", 0)])
    consumer = consume(BACKOFF_MS=HOUR_MS)
    consumer.until(lambda: db.applied() and db.count("inbox_failure") >= 3, "all have run")
    consumer.stop()

    stored = db.execute("select event_type, trace from outbox.inbox_failure").fetchall()
    assert sorted(text(event_type) for event_type, _ in stored) == sorted(failing)
    for _, trace in stored:
        assert "driver" in text(trace).lower(), "it names the handler's file"
        assert len(text(trace).encode()) <= TRACE_BYTES
    assert [runs(one, consumer) for one in failing.values()] == [1, 1, 1]
    logged = [line for line in consumer.output().splitlines() if not line.startswith("type ")]
    for name in ("order.paid", "order.dead"):
        assert any(name in line and str(failing[name].id) in line for line in logged)
    assert "\x1b[2J" not in consumer.output() and not consumer.lines("forged")


def test_message_is_retried_although_its_trace_cannot_be_stored(
    db: Db, broker: Broker, consume: Start
) -> None:
    db.execute("alter table outbox.inbox_failure add check (event_type <> 'order.paid')")
    broker.publish([typed(broker, "order.paid", record("k", 0, result="fail", times=1))])
    consume().until(db.applied, "the retry succeeds")
    assert db.value("select attempt from effect") == 2


def test_report_has_running_handlers_and_the_totals_of_each_type(
    runtime: str, db: Db, broker: Broker, consume: Start, service: Service
) -> None:
    stuck = service.record("private-key", 0)
    paid = [record("a", 0, sleep_ms=30), record("a", 1, result="fail", times=1)]
    broker.publish([typed(broker, ODD_TYPE, stuck), *(typed(broker, "paid", one) for one in paid)])
    consumer = consume()
    service.until_called(consumer)

    def totals(name: str) -> dict[str, Any]:
        return next((one for one in report(db).get("types", []) if one["type"] == name), {})

    consumer.until(lambda: totals("paid").get("applied") == 2, "it reports both messages")
    consumer.until(lambda: report(db)["running"] == 1, "one handler is left")
    seen, total = report(db), totals("paid")
    assert seen["source"] == type(broker).__name__.lower()
    assert seen.get("start") == ("beginning" if seen["source"] == "kafka" else None)
    has_pattern = runtime.startswith("rust") and seen["source"] != "kafka"
    assert (seen["topics"], seen["workers"]) == (["*" if has_pattern else broker.source], 4)
    assert [(one["id"], one["type"]) for one in seen["oldest"]] == [(str(stuck.id), ODD_TYPE)]
    assert (total["topic"], total["failed"]) == (broker.source, 1)
    assert total["total_ms"] >= total["max_ms"] >= 25
    assert "private-key" not in json.dumps(seen)

    service.respond()
    consumer.until(lambda: totals(ODD_TYPE).get("applied") == 1, "it reports the last message")
    consumer.until(lambda: (report(db)["running"], report(db)["oldest"]) == (0, []), "it is idle")


def test_paused_consumer_starts_no_handler_until_it_is_resumed(
    db: Db, broker: Broker, consume: Start, service: Service
) -> None:
    broker.publish([service.record("k", 0), record("k", 1)])
    first = consume()
    service.until_called(first)
    operate(db, "pause")
    until_logged(first, "is paused")
    service.respond()
    first.until(db.applied, "the running handler finishes")
    broker.publish([record("k", 2), record("other", 0)])
    for _ in range(5):
        until_reported(db, first)
    assert health(first) == "running"
    first.stop()

    # A deploy during the pause becomes healthy, and stays paused.
    second = consume()
    second.until(lambda: health(second) == "running", "it is healthy")
    for _ in range(5):
        until_reported(db, second)
    assert (len(first.lines("handler")), second.lines("handler")) == (1, [])

    operate(db, "resume")
    until_logged(second, "is resumed")
    second.until(lambda: db.applied() >= 4, "the waiting messages are applied")
    assert db.by_key() == {"k": [0, 1, 2], "other": [0]}
    assert db.value("select max(attempt) from effect") == 1
    assert second.output().count("is paused") == 1


@on(brokers=["inbox"])
def test_warning_of_the_database_is_logged_once(
    runtime: str, db: Db, broker: Inbox, consume: Start
) -> None:
    broker.publish([typed(broker, "order.paid", record("k", 0))])
    consumer = consume(SOURCE="another_topic")
    words = broker.source
    if runtime.startswith("rust"):
        # It subscribes to its handlers' patterns, so it cannot handle an unlisted topic.
        consumer.until(lambda: report(db).get("sequence"), "it has had a response")
        db.execute("update outbox.inbox_run set sequence = 1")
        words = "went back in time"

    def warnings() -> list[str]:
        lines = consumer.output().splitlines()
        return [line for line in lines if words in line and "Hint:" in line]

    consumer.until(warnings, "it logs the warning")
    for _ in range(3):
        until_reported(db, consumer)
    assert len(warnings()) == 1


def test_retry_discard_and_rerun_reach_the_handler(db: Db, broker: Broker, consume: Start) -> None:
    results = {"retrying": "fail", "postponed": f"retry-after {HOUR_MS}", "dead": "permanent"}
    retried = [record(key, 0, result=result) for key, result in results.items()]
    discarded, applied = record("discarded", 0, result="fail"), record("applied", 0)
    broker.publish([*retried, discarded, applied, record("retrying", 1), record("discarded", 1)])
    if not isinstance(broker, Inbox):
        db.enqueue(broker.source, applied)
        # On MySQL, a message has no seq until a relay has run.
        outbox("relay", "--once", "--store", db.url, "--broker", "inbox:another")
    consumer = consume(BACKOFF_MS=HOUR_MS)
    consumer.until(lambda: db.applied() and db.count("inbox_failure") == 4, "each key has run")
    repair(db)

    operate(db, "discard", str(discarded.id), "--yes")
    operate(db, "retry", "--all", "--yes")
    operate(db, "rerun", str(applied.id), "--yes")
    consumer.until(lambda: db.applied() >= 7, "the repairs have reached the handler")
    consumer.stop()
    once = {"retrying": [0, 1], "postponed": [0], "dead": [0], "discarded": [1]}
    assert db.by_key() == once | {"applied": [0, 0]}
    assert (runs(discarded, consumer), dead_letters(db)) == (1, [])

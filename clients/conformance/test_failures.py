"""The contract's scenarios for handlers, processes and servers that fail."""

import random
import signal
from urllib.parse import urlsplit

from brokers import Inbox, RabbitMq, record
from scenario import (
    HOUR_MS,
    KEYS,
    ON_POSTGRES,
    dead_letters,
    end_lines,
    expect_series,
    health,
    letter_of,
    metric,
    on,
    problems,
    repair,
    runs,
    series,
    until_reported,
)
from support import until

HALF = (
    "insert into effect (id, topic, attempt, tombstone)"
    " values ('00000000-0000-0000-0000-000000000001', 'half', 1, false)"
)


def end_backoffs(db):
    """Changes one row at a time by its key, which cannot deadlock with a consumer."""
    waiting = "select lane, position from outbox.inbox_deferred where due_at > '2002-01-01'"
    for lane, position in db.execute(waiting).fetchall():
        db.execute(
            "update outbox.inbox_deferred set due_at = '2001-01-01'"
            " where consumer = %s and lane = %s and position = %s",
            db.name,
            lane,
            position,
        )


def test_every_error_of_a_handler_uses_an_attempt(db, broker, consume):
    results = ["mistake", f"sql {db.OUT_OF_RESOURCES}", f"sql {db.DISCONNECT}", "fail"]
    failing = [record(f"bad-{n}", -1, result=result) for n, result in enumerate(results)]
    broker.publish(failing + [record(one.key, 0) for one in failing])
    consumer = consume(MAX_ATTEMPTS=2)
    consumer.until(lambda: db.applied() >= len(failing), "every key continues")
    consumer.stop()
    assert db.by_key() == {one.key: [0] for one in failing}
    assert [letter_of(db, one)["attempts"] for one in failing] == [2] * len(failing)
    assert [runs(one, consumer) for one in failing] == [2] * len(failing)


@on(databases=ON_POSTGRES)
def test_ignored_database_error_uses_an_attempt(db, broker, consume):
    ignoring = record("k", -1, result="swallow")
    broker.publish([ignoring, record("k", 0)])
    consumer = consume()
    consumer.until(db.applied, "the key continues")
    assert (db.by_key(), letter_of(db, ignoring)["attempts"]) == ({"k": [0]}, 3)


@on(databases=ON_POSTGRES)
def test_role_that_a_handler_sets_lasts_until_its_commit(db, broker, consume):
    # This role has no privilege on the outbox. The trigger runs at the commit.
    role = "set local role pg_database_owner"
    db.execute(f"""
        alter database {db.name} owner to {urlsplit(db.consumer_url).username};
        create table invoice (total text);
        grant insert on invoice to pg_database_owner;
        create function audit() returns trigger language plpgsql as $$ begin
            assert current_user = 'pg_database_owner' and new.total::int > 0;
            return null;
        end $$;
        create constraint trigger audit after insert on invoice initially deferred
            for each row execute function audit()""")
    invalid = record("k", -1, result=f"sql {role};;insert into invoice values ('none')")
    failing = record("k", -1, result=f"sql-fail {role}")
    valid = record("k", 0, result=f"sql {role};;insert into invoice values ('1')")
    broker.publish([invalid, failing, valid])
    consumer = consume(MAX_ATTEMPTS=2)
    consumer.until(lambda: db.applied() + db.count("inbox_dead") == 3, "each has an outcome")
    assert db.by_key() == {"k": [0]}
    assert [letter_of(db, one)["attempts"] for one in (invalid, failing)] == [2, 2]


def test_database_outage_uses_no_attempt(db, broker, consume, proxy):
    link = proxy(db.consumer_url)
    link.down()
    db.close_gate()
    records = series(5, gate_at=2)
    waiting = records[2 * len(KEYS)]
    broker.publish(records)
    consumer = consume(DATABASE_URL=link.url)
    consumer.until(lambda: link.rejected >= 2, "it retries its first connection")
    link.up()
    consumer.until(db.is_handler_at_gate, "a handler is running")
    link.down()
    consumer.until(lambda: health(consumer) == "database_unavailable", "it is unhealthy")
    consumer.until(lambda: f"{waiting.id} used no attempt" in consumer.output(), "it has probed")
    db.open_gate()
    link.up()
    consumer.until(lambda: health(consumer) == "running", "it is healthy again")
    expect_series(db, consumer, 5)
    assert db.value("select attempt from effect where id = %s", str(waiting.id)) == 1
    assert metric(consumer, "inbox_outages") >= 1


def test_waiting_message_holds_no_worker_and_keeps_its_attempts(db, broker, consume):
    failing = record("k", 0, result="fail", times=2)
    broker.publish([failing, *(record("k", n) for n in range(1, 30)), *series(1)])
    options = {"WORKERS": 1, "MAX_PENDING": 10, "BACKOFF_MS": HOUR_MS}
    first = consume(**options)
    first.until(lambda: db.applied() >= len(KEYS), "the other keys are applied")
    first.until(lambda: db.count("inbox_deferred") == 30, "the key waits in the database")
    waiting = "select count(waits_since) from outbox.inbox_consumer"
    for _ in range(2):
        until_reported(db, first)
    assert db.value(waiting) == 1
    first.stop()
    assert isinstance(broker, Inbox) or broker.unacknowledged(db.name) == 0

    end_backoffs(db)
    second = consume()
    second.until(lambda: db.applied() >= len(KEYS) + 30, "the key is applied")
    assert db.by_key()["k"] == list(range(30))
    assert (runs(failing, first), runs(failing, second)) == (1, 2)
    assert db.count("inbox_deferred") == 0


def test_any_number_of_waiting_keys_leaves_the_others_running(db, broker, consume):
    failing = [record(f"bad-{n}", 0, result="fail") for n in range(40)]
    broker.publish(failing + series(2))
    consumer = consume(WORKERS=1, MAX_PENDING=4, BACKOFF_MS=HOUR_MS)
    failed = "select count(*) from outbox.inbox_deferred where attempts = 1"
    consumer.until(lambda: db.value(failed) == len(failing), "each failure is stored")
    expect_series(db, consumer, 2)
    assert [runs(one, consumer) for one in failing] == [1] * len(failing)


def expect_each_to_run(records, consumer):
    """Waits in steps, because retries take half of the attempts, and each needs a commit."""

    def count():
        return len(set(consumer.lines("handler")))

    while (ran := count()) < len(records):
        goal = min(ran + 50, len(records))
        consumer.until(lambda goal=goal: count() >= goal, f"{goal} messages have run")


def test_retries_that_are_always_due_leave_room_for_new_messages(db, broker, consume):
    # More than a process holds in memory.
    failing = [record(f"bad-{n}", 0, result="fail") for n in range(300)]
    broker.publish(failing)
    # With a small MAX_PENDING, each few messages would wait for a round of all earlier retries.
    first = consume(MAX_ATTEMPTS=1_000_000, BACKOFF_MS=1)
    first.until(lambda: db.count("inbox_deferred") == len(failing), "each is in the queue")
    expect_each_to_run(failing, first)
    first.stop()
    consumer = consume(MAX_PENDING=8, MAX_ATTEMPTS=1_000_000, BACKOFF_MS=1)
    expect_each_to_run(failing, consumer)
    broker.publish(series(2))
    consumer.until(lambda: db.applied() >= 2 * len(KEYS), "the new messages are applied")
    repair(db)
    consumer.until(lambda: db.applied() >= 2 * len(KEYS) + len(failing), "all are applied")
    assert db.by_key() == {key: [0, 1] for key in KEYS} | {one.key: [0] for one in failing}


def test_handler_that_hangs_is_timed_out(db, broker, consume):
    hanging = [record("k", -1, result="hang"), record("k", -1, result=f"sql {db.SLEEP}")]
    broker.publish([*hanging, record("k", 0)])
    consumer = consume(WORKERS=1, MAX_ATTEMPTS=1, HANDLER_TIMEOUT_MS=3000)
    consumer.until(db.applied, "the key continues")
    assert db.by_key() == {"k": [0]}
    for one in hanging:
        assert "time" in letter_of(db, one)["error"]


def test_handler_that_commits_gives_a_dead_letter_that_says_so(db, broker, consume):
    results = ["sql commit", "sql-fail commit", "sql commit;;begin", f"sql commit;;{db.DISCONNECT}"]
    ending = [record("k", -1, result=result) for result in results]
    broker.publish([*ending, record("k", 0)])
    consumer = consume()
    consumer.until(lambda: 0 in db.by_key().get("k", []), "the key continues")
    for one in ending:
        assert "ended its transaction" in letter_of(db, one)["error"]
        assert runs(one, consumer) == 1
    assert db.count("inbox_pruned") == 0


def test_batch_handler_that_commits_gives_dead_letters(db, broker, consume):
    ending = record("k", 1, result="sql-fail commit")
    records = [record("k", 0), ending, record("k", 2)]
    broker.publish(records)
    consumer = consume(BATCH_SIZE=16)
    consumer.until(lambda: db.count("inbox_dead"), "there is a dead letter")
    last = str(records[2].id)
    consumer.until(
        lambda: 2 in db.by_key()["k"] or last in [one["message_id"] for one in dead_letters(db)],
        "the last record has an outcome",
    )
    assert "ended its transaction" in letter_of(db, ending)["error"]
    assert runs(ending, consumer) == 1


@on(databases=ON_POSTGRES)
def test_handler_that_rolls_back_gives_a_dead_letter_that_says_so(db, broker, consume):
    results = [f"sql rollback;;{HALF}", f"sql-fail rollback;;{HALF}", "sql rollback;;begin"]
    ending = [record("k", -1, result=result) for result in results]
    broker.publish([*ending, record("k", 0)])
    consumer = consume()
    consumer.until(lambda: db.value("select count(*) from effect where n = 0"), "the key continues")
    for one in ending:
        assert "ended its transaction" in letter_of(db, one)["error"]
        assert runs(one, consumer) == 1


def test_message_that_kills_the_process_is_dead_lettered_alone(db, broker, consume):
    fatal = record(KEYS[0], -1, result="crash")
    records = series(4)
    records.insert(10, fatal)
    broker.publish(records)

    def is_done():
        return db.applied() >= 4 * len(KEYS) and db.count("inbox_dead")

    for _ in range(6):
        consumer = consume(MAX_ATTEMPTS=1)
        until(lambda child=consumer.child: child.poll() or is_done(), "it crashes or is done")
        if is_done():
            break
        assert consumer.exit_code() == -signal.SIGKILL
    assert db.by_key() == {key: list(range(4)) for key in KEYS}
    [letter] = dead_letters(db)
    assert (letter["message_id"], letter["attempts"]) == (str(fatal.id), 1)
    assert "the process ended" in letter["error"]


@on(brokers=["rabbitmq"])
def test_restarts_without_progress_are_shown(db, broker, consume, proxy):
    link = proxy(broker.url)
    link.down()
    for restarts in range(4):
        consumer = consume(BROKER_URL=link.url)
        seen = "select count(*) from outbox.inbox_process where running and restarts = %s"
        consumer.until(lambda n=restarts, query=seen: db.value(query, n), "it has started")
        if restarts < 3:
            consumer.kill()
    assert problems(db)["restarts"] == 3
    # It has not fetched, so it cannot know that nothing waits.
    assert db.count("inbox_consumer") == 0
    link.up()
    consumer.until(lambda: not problems(db), "progress ends the state")


def test_process_that_cannot_work_takes_no_delivery(db, broker, consume):
    db.revoke_privileges()
    broker.publish([record("k", 0)])
    consumer = consume()
    assert consumer.exit_code() != 0
    assert "outbox_writer" in consumer.output()
    assert end_lines(db, consumer)
    assert (db.count("inbox_dead"), broker.unacknowledged(db.name)) == (0, 1)
    assert not isinstance(broker, RabbitMq) or broker.deliver_and_return(1) == [0]


@on(brokers=["rabbitmq"])
def test_message_leaves_the_queue_before_the_delivery_limit(db, broker, consume):
    db.close_gate()
    broker.publish(series(2, gate_at=0))
    for _ in range(5):
        broker.deliver_and_return(2 * len(KEYS))
    consumer = consume()
    consumer.until(db.is_handler_at_gate, "a handler is running")
    assert db.count("inbox_deferred") >= 1
    db.open_gate()
    expect_series(db, consumer, 2)


@on(brokers=["kafka"])
def test_records_that_kafka_deleted_unread_are_reported(db, broker, consume):
    broker.publish([record("k", 0)])
    first = consume()
    first.until(db.applied, "the first record is applied")
    first.stop()
    broker.publish(record("k", n) for n in range(1, 7))
    broker.delete_records()
    broker.publish([record("k", 7)])
    second = consume()
    second.until(lambda: db.applied() >= 2, "it continues")
    second.until(lambda: problems(db), "the status shows the loss")
    second.stop()
    assert (problems(db)["lost"], metric(second, "offsets_lost")) == (6, 6)
    assert "deleted" in second.output()


def test_ledger_finds_each_effect_once_and_in_order_under_faults(db, broker, consume, proxy):
    chance, count = random.Random(7), 150
    records = [
        record(key, n, result="fail", times=1) if chance.random() < 0.02 else record(key, n)
        for n in range(count)
        for key in KEYS
    ]
    link = proxy(db.consumer_url)
    options = {"DATABASE_URL": link.url, "MAX_ATTEMPTS": 50}
    consumer = consume(**options)
    for step in range(6):
        part = records[step * 200 : step * 200 + 200]
        broker.publish(part + chance.sample(part, 20))
        goal = step * 200 + chance.randrange(20, 180)
        consumer.until(lambda goal=goal: db.applied() >= goal, "it makes progress")
        if step % 2:
            link.down()
            consumer.until(lambda: link.rejected, "it reconnects")
            link.up()
        else:
            consumer.kill()
            consumer = consume(**options, **{"BATCH_SIZE": 16} if step == 2 else {})
    expect_series(db, consumer, count)

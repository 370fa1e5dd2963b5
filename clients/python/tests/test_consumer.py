"""The consumer's core, with real PostgreSQL and a source in memory.

The scenarios in clients/conformance cover the real brokers.
"""

import sys
import threading
import time
from contextlib import suppress
from datetime import timedelta
from types import SimpleNamespace
from uuid import uuid4

import psycopg
import pytest
import sqlalchemy
from opentelemetry import trace

from commitsend import enqueue
from commitsend.consumer import Consumer, ConsumerError, Database, Permanent, ReceivedMessage
from commitsend.consumer._scheduler import Job, Scheduler
from commitsend.testing import capture

MILLISECOND = timedelta(milliseconds=1)
INSERT = "insert into effect (note) values ('{}')"


def message(payload=b"1", **fields):
    return ReceivedMessage(**{"id": uuid4(), "topic": "t", "payload": payload, **fields})


class MemoryConsumer(Consumer):
    """Stops when `until()` is true, by default once every message is acknowledged."""

    waiting = 7

    def __init__(self, name, handler, database, messages, until=None, **options):
        options = {"max_attempts": 2, "initial_backoff": MILLISECOND, **options}
        super().__init__(name, handler, broker="kafka://127.0.0.1", database=database, **options)
        self.messages, self.acknowledged = messages, []
        self.until = until or (lambda: len(self.acknowledged) == len(messages))
        self.deadline = time.monotonic() + 120

    def _open_source(self, scheduler):
        self.scheduler = scheduler
        for offset, each in enumerate(self.messages):
            scheduler.add(Job(each, 0, offset))
        return self

    def poll(self):
        self.close()
        assert time.monotonic() < self.deadline
        if self.until():
            self.stop()
        time.sleep(0.005)

    def close(self):
        self.acknowledged += [job.offset for job in self.scheduler.take_finished()]


@pytest.fixture(params=["psycopg", "sqlalchemy", "django"])
def db(request, url, engine, django_databases):
    if request.param == "psycopg":
        return SimpleNamespace(database=Database.psycopg(url), run=lambda tx, sql: tx.execute(sql))
    if request.param == "sqlalchemy":
        return SimpleNamespace(
            database=Database.sqlalchemy(engine),
            run=lambda tx, sql: tx.execute(sqlalchemy.text(sql)),
        )
    return SimpleNamespace(database=Database.django(), run=lambda tx, sql: tx.cursor().execute(sql))


@pytest.fixture
def database(url):
    return Database.psycopg(url)


@pytest.fixture
def dead(observer, name):
    sql = 'select attempts, error from outbox.inbox_dead where consumer = %s order by "offset"'
    return lambda: observer.execute(sql, [name]).fetchall()


def test_effects_commit_once_and_failures_are_dead_lettered(db, name, observer, effects, dead):
    def handler(received, tx):
        action = received.json()
        db.run(tx, INSERT.format(action))
        enqueue(tx, "follow-up", action)
        if action == "fail" or (action == "flaky" and received.attempt == 1):
            raise ConnectionError("another system is down")
        if action == "permanent":
            raise Permanent("rejected")
        if action == "exit":
            sys.exit(3)
        if action == "swallow":
            with suppress(Exception):
                db.run(tx, "select 1/0")

    actions = ["flaky", "fail", "permanent", "swallow", "exit", "ok"]
    messages = [message(f'"{action}"'.encode(), key=b"k") for action in actions]
    messages += [messages[0], message(b"{")]
    with capture(observer) as sent:
        MemoryConsumer(name, handler, db.database, messages).run()
    assert effects() == [m.payload.decode() for m in sent] == ["flaky", "ok"]
    expected = [(2, "is down"), (1, "rejected"), (2, "aborted"), (2, "Exit"), (1, "not valid JSON")]
    for (attempts, error), (expected_attempts, text) in zip(dead(), expected, strict=True):
        assert attempts == expected_attempts
        assert text in error


def test_database_outage_uses_no_attempt(db, name, effects, dead):
    terminate = "select pg_terminate_backend(pg_backend_pid())"
    outages = [
        (terminate, ()),
        (terminate, Exception),
        ("do $$ begin raise sqlstate '53100'; end $$", ()),
    ]

    def handler(received, tx):
        db.run(tx, INSERT.format(received.attempt))
        if outages:
            sql, swallowed = outages.pop()
            with suppress(swallowed):
                db.run(tx, sql)

    MemoryConsumer(name, handler, db.database, [message()], max_attempts=1).run()
    assert (outages, effects(), dead()) == ([], ["1"], [])


def test_session_cannot_commit_or_roll_back_on_its_own(engine, name, effects, dead):
    def handler(received, session):
        session.execute(sqlalchemy.text(INSERT.format(received.json())))
        session.rollback() if received.json() == 1 else session.commit()
        if received.json() == 2:
            raise KeyError

    messages = [message(b"1"), message(b"2"), message(b"3")]
    MemoryConsumer(name, handler, Database.sqlalchemy(engine), messages).run()
    assert effects() == ["3"]
    assert [attempts for attempts, _ in dead()] == [2, 2]


def test_psycopg_rollback_is_a_failed_attempt(database, name, dead):
    def handler(received, tx):
        if received.attempt == 1:
            raise psycopg.Rollback
        tx.execute("rollback")

    MemoryConsumer(name, handler, database, [message()]).run()
    assert [attempts for attempts, _ in dead()] == [2]


def test_retrying_message_blocks_only_its_key_and_is_reported(database, name, observer):
    def handler(received, tx):
        assert received.key != b"stuck"

    def reported():
        sql = "select waits_since, waiting, instance from outbox.inbox_consumer where consumer = %s"
        return observer.execute(sql, [name]).fetchall() == [(messages[0].time, 7, "one")]

    messages = [message(key=b"stuck"), message(key=b"stuck"), message(key=b"free"), message()]
    consumer = MemoryConsumer(
        name,
        handler,
        database,
        messages,
        until=lambda: len(consumer.acknowledged) >= 2 and reported(),
        workers=1,
        initial_backoff=timedelta(minutes=5),
        instance="one",
        report_interval=20 * MILLISECOND,
    )
    consumer.run()
    assert consumer.acknowledged == [2, 3]


def test_shutdown_finishes_the_running_transaction_only(database, name, effects):
    def handler(received, tx):
        consumer.stop()
        consumer.scheduler.closed.wait()
        tx.execute(INSERT.format("finished"))

    options = {"workers": 1, "shutdown_timeout": timedelta(minutes=1)}
    consumer = MemoryConsumer(name, handler, database, [message(), message()], **options)
    consumer.run()
    assert (consumer.acknowledged, effects()) == ([0], ["finished"])


def test_shutdown_does_not_wait_for_a_stuck_handler(database, name):
    release = threading.Event()

    def handler(received, tx):
        consumer.stop()
        release.wait()

    consumer = MemoryConsumer(name, handler, database, [message()], shutdown_timeout=MILLISECOND)
    consumer.run()
    release.set()
    assert consumer.acknowledged == []


def test_setup_errors_stop_the_consumer(url, empty_url, database, name, dead):
    async def coroutine():
        pass

    for where, hint in [
        (Database.psycopg(empty_url), "outbox init"),
        (Database.psycopg(url, options="-c role=pg_monitor"), "grant outbox_writer"),
        (database, "returned a coroutine"),
    ]:
        consumer = MemoryConsumer(name, lambda *_: coroutine(), where, [message()])
        with pytest.raises(ConsumerError, match=hint):
            consumer.run()
        assert (consumer.acknowledged, dead()) == ([], [])


@pytest.mark.parametrize("encoding", ["UTF8", "LATIN1"])
def test_text_that_postgres_rejects_is_replaced_in_a_dead_letter(new_database, name, encoding):
    odd = "a\0\ud800€"
    url = new_database(options=f"encoding {encoding} locale 'C' template template0")

    def handler(received, tx):
        raise Permanent(odd)

    topic = odd + "".join(uuid4().hex for _ in range(300))
    poison = message(b"\0", key=b"\xff", topic=topic, content_type=odd, headers={odd: odd})
    MemoryConsumer(name, handler, Database.psycopg(url), [poison]).run()
    with psycopg.connect(url) as connection:
        rows = connection.execute("select key, payload, content_type from outbox.inbox_dead")
        assert rows.fetchall() == [(b"\xff", b"\0", "a\ufffd?€" if encoding == "UTF8" else "a???")]


def test_handler_runs_in_the_producers_trace(database, name):
    seen = []

    def handler(received, tx):
        seen.append(trace.get_current_span().get_span_context().trace_id)

    messages = [message(headers={"traceparent": f"00-{9:032x}-{2:016x}-01"}), message()]
    MemoryConsumer(name, handler, database, messages, workers=1).run()
    assert seen == [9, 0]


def test_retention_prunes_only_old_entries(database, name, observer):
    for age in ("2 days", "1 hour"):
        sql = "insert into outbox.inbox values (%s, gen_random_uuid(), now() - %s::interval)"
        observer.execute(sql, [name, age])

    def count():
        sql = "select count(*) from outbox.inbox where consumer = %s"
        return observer.execute(sql, [name]).fetchone()[0]

    options = {"until": lambda: count() < 2, "inbox_retention": timedelta(days=1)}
    MemoryConsumer(name, print, database, [], **options).run()
    assert count() == 1


def test_redelivery_waits_for_the_dropped_job_that_still_runs():
    scheduler = Scheduler()
    running, queued, again = (Job(message(key=b"k")) for _ in range(3))
    due, other = Job(message()), Job(message())
    for job in (running, queued, due):
        scheduler.add(job)
    assert scheduler.take() is running
    scheduler.drop([running, queued, due])
    scheduler.add(again)
    scheduler.add(other)
    assert scheduler.take() is other
    scheduler.finish(running)
    assert scheduler.take() is again
    assert scheduler.take_finished() == []


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"name": "x" * 64}, "1 to 63 bytes"),
        ({"workers": 0}, "workers must be"),
        ({"initial_backoff": 1}, "positive timedelta"),
        ({"inbox_retention": timedelta(0)}, "positive timedelta"),
        ({"database": "postgres://127.0.0.1"}, "must be a Database"),
        ({"broker": "kafka://u:se/cret@127.0.0.1"}, "invalid broker URL"),
        ({"broker": "kafka://127.0.0.1?token_file=cret"}, "does not support"),
        ({"broker": "amqp://127.0.0.1", "source": ["a", "b"]}, "one RabbitMQ queue"),
        ({"broker": "amqp://127.0.0.1?ca=x"}, "use amqps"),
        ({"source": []}, "source is missing"),
        ({"client_config": {"enable.auto.offset.store": True}}, "manages offsets"),
    ],
)
def test_invalid_option_is_rejected(database, options, text):
    valid = {"name": "c", "broker": "kafka://127.0.0.1", "source": "t", "database": database}
    with pytest.raises((TypeError, ValueError), match=text) as caught:
        Consumer(handler=print, **{**valid, **options}).run()
    assert "cret" not in str(caught.value)

"""The consumer's core, with real PostgreSQL and a source in memory.

The scenarios in clients/conformance cover the real brokers.
"""

import asyncio
import json
import sys
import threading
from base64 import b64decode
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from uuid import UUID, uuid4

import psycopg
import pytest
import sqlalchemy
from django.db import connections, transaction
from memory import MILLISECOND, WAITING, MemorySource, done, message
from opentelemetry import metrics, trace
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import create_async_engine
from test_drivers import asyncpg_options

from commitsend import aio, enqueue
from commitsend.consumer import (
    AsyncConsumer,
    AsyncDatabase,
    Consumer,
    ConsumerError,
    Database,
    Health,
    Permanent,
)
from commitsend.consumer._job import Job, deferred_job, envelope, reference
from commitsend.consumer._runtime import Threads
from commitsend.consumer._scheduler import Scheduler
from commitsend.consumer._state import State
from commitsend.testing import capture

INSERT = "insert into effect (note) values ('{}')"
VECTORS = Path(__file__).parents[2] / "conformance/vectors"
LIBRARIES = [
    "psycopg",
    "psycopg2",
    "sqlalchemy",
    "django",
    "async-psycopg",
    "async-asyncpg",
    "async-sqlalchemy",
]


@pytest.fixture(params=LIBRARIES)
def db(request, url, engine, django_databases):
    """A database, and awaitable functions for the handler's `tx`."""
    kind = request.param
    options = {"connect_args": asyncpg_options(url), "poolclass": sqlalchemy.NullPool}
    # On asyncpg, SQLAlchemy 2.0.0 ignores the database's default, so an application sets the level.
    if "serializable" in request.fixturenames and sqlalchemy.__version__ == "2.0.0":
        options["isolation_level"] = "SERIALIZABLE"
    database = {
        "psycopg": lambda: Database.psycopg(url),
        "psycopg2": lambda: Database.psycopg2(url),
        "sqlalchemy": lambda: Database.sqlalchemy(engine),
        "django": Database.django,
        "async-psycopg": lambda: AsyncDatabase.psycopg(url),
        "async-asyncpg": lambda: AsyncDatabase.asyncpg(**asyncpg_options(url)),
        "async-sqlalchemy": lambda: AsyncDatabase.sqlalchemy(
            create_async_engine("postgresql+asyncpg://", **options)
        ),
    }[kind]()

    def run(tx, sql):
        if "sqlalchemy" in kind:
            return done(tx.execute(sqlalchemy.text(sql)))
        return done((tx.cursor() if kind in ("psycopg2", "django") else tx).execute(sql))

    function = aio.enqueue if "async" in kind else enqueue
    return SimpleNamespace(
        database=database, run=run, enqueue=lambda *arguments: done(function(*arguments))
    )


@pytest.fixture
def database(url):
    return Database.psycopg(url)


@pytest.fixture
def consume(observer, name):
    """Runs a consumer, by default until every message has an outcome."""

    def is_done(source):
        sql = "select from outbox.inbox_deferred where consumer = %s"
        return source.is_acknowledged() and not observer.execute(sql, [name]).rowcount

    def run(database, messages, handler=None, until=is_done, **options):
        return MemorySource(name, database, messages, until, handler=handler, **options).run()

    return run


@pytest.fixture
def dead(observer, name):
    sql = 'select attempts, error from outbox.inbox_dead where consumer = %s order by "offset"'
    return lambda: observer.execute(sql, [name]).fetchall()


def expect(letters, expected):
    assert len(letters) == len(expected), letters
    for (attempts, error), (expected_attempts, text) in zip(letters, expected, strict=True):
        assert text in error
        assert attempts == expected_attempts, error


def test_effects_commit_once_and_failures_are_dead_lettered(db, consume, observer, effects, dead):
    async def handler(received, tx):
        action = received.json()
        await db.run(tx, INSERT.format(action))
        await db.enqueue(tx, "follow-up", action)
        if action == "fail" or (action == "flaky" and received.attempt == 1):
            raise ConnectionError("another system is down")
        match action:
            case "permanent":
                raise Permanent("rejected")
            case "exit":
                sys.exit(3)
            case "cancel":
                raise asyncio.CancelledError
            case "swallow":
                with suppress(Exception):
                    await db.run(tx, "select 1/0")
            case "disconnect":
                await db.run(tx, "select pg_terminate_backend(pg_backend_pid())")

    def on_dead_letter(letter):
        announced[letter.message.id] = (letter.attempts, letter.error)
        raise KeyError("this is only logged")

    announced = {}
    actions = ["flaky", "fail", "permanent", "swallow", "exit", "cancel", "disconnect", "ok"]
    messages = [message(f'"{action}"'.encode(), key=b"k") for action in actions]
    messages += [messages[0], message(b"{")]
    with capture(observer) as sent:
        consume(db.database, messages, handler, on_dead_letter=on_dead_letter)
    assert effects() == [m.payload.decode() for m in sent] == ["flaky", "ok"]
    expected = [(2, "is down"), (1, "rejected"), (2, "aborted"), (2, "Exit"), (2, "Cancelled")]
    expect(dead(), [*expected, (2, "connection"), (1, "not valid JSON")])
    assert [announced[each.id] for each in messages if each.id in announced] == dead()


def test_handler_that_ends_its_transaction_is_dead_lettered_at_once(db, consume, dead):
    async def handler(received, tx):
        await db.run(tx, received.topic)
        if received.payload == b"fail":
            raise KeyError

    ends = [message(then, topic=sql) for sql in ("commit", "rollback") for then in (b"", b"fail")]
    consume(db.database, ends, handler)
    expect(dead(), [(1, "ended its transaction")] * 4)


def test_timeout_cancels_the_statement_and_the_handler_cannot_write(
    db, consume, name, observer, effects, dead
):
    sleep = f"select pg_sleep(3600), '{name}'"
    sessions, raws = [], []

    async def handler(received, tx):
        await db.run(tx, INSERT.format(received.topic))
        if received.topic == "slow":
            await db.run(tx, "set local statement_timeout = 0")
            with suppress(Exception, asyncio.CancelledError):
                await db.run(tx, sleep)
            with suppress(Exception):
                await db.run(tx, INSERT.format("late"))

    def until(source):
        sql = "select from pg_stat_activity where query = %s and wait_event = 'PgSleep'"
        sleeps = observer.execute(sql, [sleep]).rowcount
        if sleeps and not sessions:
            sessions.append(source.engine._sessions["worker-0"])
            raws.append(sessions[0].link.raw)
            sessions[0]._deadline = 0
        return source.is_acknowledged() and not sleeps and sessions[0].ended

    messages = [message(topic=topic, key=b"k") for topic in ("slow", "next")]
    consume(db.database, messages, handler, until, workers=1, max_attempts=1)
    assert effects() == ["next"]
    assert raws[0].is_closed() if hasattr(raws[0], "is_closed") else raws[0].closed
    expect(dead(), [(1, "timed out after 600 s")])


def test_outage_uses_no_attempt(admin, new_database, name, caplog):
    url = new_database()
    allow = f"alter database {conninfo_to_dict(url)['dbname']} allow_connections"
    attempts = []

    def handler(received, tx):
        attempts.append(received.attempt)
        if len(attempts) == 1:
            admin.execute(f"{allow} false")
            tx.execute("select pg_terminate_backend(pg_backend_pid())")

    def until(source):
        if "used no attempt" in caplog.text:
            admin.execute(f"{allow} true")
        return source.is_acknowledged() and source.consumer.health().healthy

    source = MemorySource(
        name, Database.psycopg(url), [message()], until, handler=handler, max_attempts=1, workers=1
    )
    assert source.consumer.health() is Health.STARTING
    source.run()
    assert (attempts, source.consumer.health()) == ([1, 1], "stopped")


def test_batches_are_split_until_the_failing_message_is_alone(db, consume, effects, dead):
    sizes = []

    async def handler(messages, tx):
        sizes.append(len(messages))
        for each in messages:
            await db.run(tx, INSERT.format(each.json()))
            assert each.json() != 5

    messages = [message(b"%d" % n, key=b"k") for n in range(12)]
    consume(db.database, messages + messages[:3], batch_handler=handler, batch_size=8)
    assert effects() == [str(n) for n in range(12) if n != 5]
    assert max(sizes) == 8
    expect(dead(), [(2, "AssertionError")])


def test_batch_that_commits_and_loses_its_connection_is_dead_lettered(database, consume, dead):
    def handler(messages, tx):
        tx.execute("commit")
        tx.execute("select pg_terminate_backend(pg_backend_pid())")

    consume(database, [message(), message()], batch_handler=handler)
    expect(dead(), [(1, "ended its transaction with a commit")] * 2)


def test_session_cannot_commit_or_roll_back_on_its_own(engine, consume, effects, dead):
    class Base(orm.DeclarativeBase):
        pass

    class Effect(Base):
        __tablename__ = "effect"
        id: orm.Mapped[str] = orm.mapped_column(primary_key=True)

    def handler(received, session):
        session.execute(sqlalchemy.text(INSERT.format(received.json())))
        if received.json() == 4:
            session.add(Effect(id="a flush that fails also rolls back"))
        session.rollback() if received.json() == 1 else session.commit()
        if received.json() == 2:
            raise KeyError

    consume(Database.sqlalchemy(engine), [message(b"%d" % n) for n in (1, 2, 3, 4)], handler)
    assert effects() == ["3"]
    assert [attempts for attempts, _ in dead()] == [2, 2, 2]


def test_psycopg_handler_can_use_savepoints_but_not_commit(database, consume, effects, dead):
    def handler(received, tx):
        with suppress(psycopg.DataError), tx.transaction():
            tx.execute("select 1/0")
        tx.execute(INSERT.format(received.topic))
        if received.topic == "raises":
            raise psycopg.Rollback
        if received.topic == "commits":
            tx.commit()

    consume(database, [message(topic=topic) for topic in ("raises", "commits", "ok")], handler)
    assert effects() == ["ok"]
    expect(dead(), [(2, "Rollback"), (2, "must not commit")])


def test_sqlalchemy_transactions_prepare_no_statement(engine, consume):
    seen = []

    def handler(received, session):
        seen.append(session.connection().connection.driver_connection.prepare_threshold)

    consume(Database.sqlalchemy(engine), [message()], handler)
    with engine.connect() as connection:
        assert (seen, connection.connection.driver_connection.prepare_threshold) == ([None], 5)


def test_django_commits_without_autocommit_and_despite_a_failing_hook(
    django_databases, monkeypatch, consume, effects, dead
):
    def handler(received, tx):
        tx.cursor().execute(INSERT.format("once"))
        transaction.on_commit(lambda: 1 / 0)

    monkeypatch.setitem(connections.settings["default"], "AUTOCOMMIT", False)
    consume(Database.django(), [message()], handler)
    assert (effects(), dead()) == (["once"], [])


def test_retrying_message_holds_only_its_key_and_is_reported(database, consume, name, observer):
    def handler(received, tx):
        applied.append(received.key)
        assert received.key != b"stuck"

    def until(source):
        sql = "select waits_since, waiting, instance from outbox.inbox_consumer where consumer = %s"
        rows = observer.execute(sql, [name]).fetchall()
        return source.is_acknowledged() and rows == [(time, WAITING, "one")]

    applied, time = [], message().time.replace(microsecond=0)
    messages = [message(key=key, time=time) for key in (b"stuck", b"stuck", b"free")]
    options = {"initial_backoff": timedelta(minutes=5), "report_interval": 20 * MILLISECOND}
    consume(database, messages, handler, until, workers=1, instance="one", **options)
    assert applied == [b"stuck", b"free"]


def test_shutdown_finishes_the_running_transaction_only(database, consume, effects):
    started, closed = threading.Event(), threading.Event()

    def handler(received, tx):
        started.set()
        closed.wait()
        tx.execute(INSERT.format("finished"))

    def until(source):
        if source.feed.scheduler.closed:
            closed.set()
        return started.is_set()

    source = consume(database, [message(), message()], handler, until, workers=1)
    assert (source.acknowledged, effects()) == ([0], ["finished"])


def test_shutdown_does_not_wait_for_a_stuck_handler(database, consume):
    started, release, threads = threading.Event(), threading.Event(), []

    def handler(received, tx):
        threads.append(threading.current_thread())
        started.set()
        release.wait()

    source = consume(
        database,
        [message()],
        handler,
        lambda _: started.is_set(),
        workers=1,
        shutdown_timeout=MILLISECOND,
    )
    release.set()
    threads[0].join()
    assert source.acknowledged == []


def test_cancelling_the_asyncio_consumer_shuts_it_down_gracefully(url, name, effects):
    async def main():
        async def handler(received, tx):
            task.cancel()
            await closed.wait()
            await tx.execute(INSERT.format("finished"))

        def until(source):
            if source.feed.scheduler.closed:
                loop.call_soon_threadsafe(closed.set)

        closed, loop = asyncio.Event(), asyncio.get_running_loop()
        database = AsyncDatabase.psycopg(url)
        source = MemorySource(name, database, [message()], until, handler=handler)
        task = asyncio.create_task(source.consumer.run(handle_signals=False))
        with pytest.raises(asyncio.CancelledError):
            await task
        return source.acknowledged

    assert (asyncio.run(main()), effects()) == ([0], ["finished"])


def test_setup_errors_stop_the_consumer(url, empty_url, engine, database, consume, dead):
    async def coroutine():
        pass

    autocommitting = engine.execution_options(isolation_level="AUTOCOMMIT")
    for where, handler, hint in [
        (Database.psycopg(empty_url), print, "outbox init"),
        (Database.psycopg(url, options="-c role=pg_monitor"), print, "grant outbox_writer"),
        (Database.sqlalchemy(autocommitting), print, "AUTOCOMMIT"),
        (database, lambda *_: coroutine(), "returned a coroutine"),
        (AsyncDatabase.psycopg(url), lambda *_: None, "async def"),
    ]:
        with pytest.raises(ConsumerError, match=hint):
            consume(where, [message()], handler)
        assert dead() == []


@pytest.mark.parametrize("encoding", ["UTF8", "LATIN1"])
def test_text_that_postgres_rejects_is_replaced_in_a_dead_letter(new_database, name, encoding):
    odd = "a\0\ud800€"
    url = new_database(options=f"encoding {encoding} locale 'C' template template0")

    def handler(received, tx):
        raise Permanent(odd)

    topic = odd + "".join(uuid4().hex for _ in range(300))
    poison = message(b"\0", key=b"\xff", topic=topic, content_type=odd, headers={odd: odd})
    until = MemorySource.is_acknowledged
    MemorySource(name, Database.psycopg(url), [poison], until, handler=handler).run()
    with psycopg.connect(url) as connection:
        rows = connection.execute("select key, payload, content_type from outbox.inbox_dead")
        assert rows.fetchall() == [(b"\xff", b"\0", "a\ufffd?€" if encoding == "UTF8" else "a???")]


def test_deferred_message_comes_back_unchanged():
    sent = message(
        b"\0",
        key=b"",
        content_type="a/b",
        headers={"x": "\ufffd\0"},
        raw_headers=[("x", b"\xff\0"), ("x", None)],
        tombstone=True,
    )
    row = (reference("c", sent), 2, False, 0, 0, sent.key, sent.payload, envelope(sent))
    assert deferred_job(row).message == replace(sent, attempt=3)


def test_unreadable_envelope_makes_a_dead_letter(database, consume, name, observer, dead):
    waiting = {"until": MemorySource.is_acknowledged, "initial_backoff": timedelta(minutes=5)}
    consume(database, [message()], lambda *_: 1 / 0, **waiting)
    sql = "update outbox.inbox_deferred set envelope = '[]', due_at = now() where consumer = %s"
    observer.execute(sql, [name])
    consume(database, [], print)
    expect(dead(), [(2, "cannot read the deferred message's envelope")])


@pytest.mark.parametrize(
    "case", json.loads((VECTORS / "references.json").read_bytes()), ids=lambda case: case["name"]
)
def test_reference_matches_the_shared_vectors(case):
    key = None if case["key_base64"] is None else b64decode(case["key_base64"])
    payload = b64decode(case["payload_base64"])
    received = message(payload, id=UUID(case["id"]), key=key, headers=case["headers"])
    assert reference(case["consumer"], received) == case["reference"]


def test_metrics_reach_the_global_meter_provider(database, consume, name):
    reader = InMemoryMetricReader()
    metrics.set_meter_provider(MeterProvider([reader]))
    good = message(key=b"k")
    consume(database, [good, good, message(b"0")], lambda received, _: 1 / received.json())
    [scope] = reader.get_metrics_data().resource_metrics[0].scope_metrics
    points = {
        metric.name.removeprefix("outbox.consumer."): point
        for metric in scope.metrics
        for point in metric.data.data_points
        if point.attributes == {"consumer": name}
    }
    assert points.pop("lag").count == 1
    counts = {"applied": 1, "duplicates": 1, "retries": 1, "dead": 1, "offsets_lost": 0}
    assert {counter: points[counter].value for counter in counts} == counts


def test_handler_runs_in_the_producers_trace(database, consume):
    seen = []

    def handler(received, tx):
        seen.append(trace.get_current_span().get_span_context().trace_id)

    messages = [message(headers={"traceparent": f"00-{9:032x}-{2:016x}-01"}), message()]
    consume(database, messages, handler, workers=1)
    assert seen == [9, 0]


def test_retention_prunes_only_old_entries(database, consume, name, observer):
    for age in ("2 days", "1 hour"):
        sql = "insert into outbox.inbox values (%s, gen_random_uuid(), now() - %s::interval)"
        observer.execute(sql, [name, age])

    def count():
        sql = "select count(*) from outbox.inbox where consumer = %s"
        return observer.execute(sql, [name]).fetchone()[0]

    consume(database, [], print, lambda _: count() < 2, inbox_retention=timedelta(days=1))
    assert count() == 1


def take(scheduler):
    return asyncio.run(scheduler.take(Threads().signal()))


def finish(scheduler, batch):
    for job in batch:
        job.done = True
    scheduler.release(batch)


def test_redelivery_waits_for_the_dropped_job_that_still_runs():
    scheduler = Scheduler()
    running, queued, again = (Job(message(key=b"k")) for _ in range(3))
    ready, other = Job(message()), Job(message())
    scheduler.add([running, queued, ready])
    assert take(scheduler) == [running]
    scheduler.drop([running, queued, ready])
    scheduler.add([again, other])
    assert take(scheduler) == [other]
    finish(scheduler, [running])
    assert take(scheduler) == [again]
    assert scheduler.take_finished() == []


def test_job_that_runs_alone_excludes_all_others():
    scheduler = Scheduler(batch_size=8)
    before, after = Job(message()), Job(message())
    alone = Job(message(), attempts=0, alone=True, reference="0" * 96, limit=1)
    scheduler.add([before, alone, after])
    for job in (before, alone):
        assert take(scheduler) == [job]
        assert scheduler._gather() == []
        finish(scheduler, [job])
    assert (take(scheduler), scheduler.deferred) == ([after], 0)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"name": "x" * 64}, "1 to 63 bytes"),
        ({"workers": 0}, "workers must be"),
        ({"initial_backoff": 1}, "positive timedelta"),
        ({"inbox_retention": timedelta(0)}, "positive timedelta"),
        ({"database": "postgres://127.0.0.1"}, "must be of type Database"),
        ({"batch_handler": print}, "either handler or batch_handler"),
        ({"connections": 2}, "needs transactional=False"),
        ({"connections": 0, "transactional": False}, "connections must be"),
        ({"transactional": "false"}, "True or False"),
        ({"on_unknown_type": "skip"}, "dead_letter"),
        ({"isolation": "snapshot"}, "unknown isolation level"),
        ({"on_dead": "block"}, "block_key"),
        ({"on_dead_letter": done}, "use AsyncConsumer"),
        ({"broker": "kafka://u:se/cret@127.0.0.1"}, "invalid broker URL"),
        ({"broker": "kafka://127.0.0.1?token_file=cret"}, "does not support"),
        ({"broker": "amqp://127.0.0.1", "source": ["a", "b"]}, "one RabbitMQ queue"),
        ({"broker": "amqp://127.0.0.1?ca=x"}, "use amqps"),
        ({"broker": None}, "source needs a broker"),
        ({"broker": "inbox:cret"}, "inbox of another consumer"),
        ({"source": []}, "source is missing"),
        ({"client_config": {"enable.auto.offset.store": True}}, "manages offsets"),
    ],
)
def test_invalid_option_is_rejected(database, options, text):
    valid = {"name": "c", "broker": "kafka://127.0.0.1", "source": "t", "database": database}
    with pytest.raises((TypeError, ValueError), match=text) as caught:
        Consumer(handler=print, **{**valid, **options}).run()
    assert "cret" not in str(caught.value)


def test_asyncio_consumer_rejects_a_blocking_database(database):
    with pytest.raises(TypeError, match="AsyncDatabase"):
        AsyncConsumer("c", done, broker="kafka://127.0.0.1", source="t", database=database)


def test_logged_error_has_no_control_characters(caplog):
    text = "é\x1b[2J\r\nforged"
    with pytest.raises(ValueError, match="forged") as raised:
        raise ValueError(text) from OSError(text)
    State("billing").warn(text, raised.value)
    assert caplog.text.count(r"é\x1b[2J\r\nforged") == 3
    assert '\n  File "' in caplog.text
    assert caplog.records[0].exc_info[1] is raised.value

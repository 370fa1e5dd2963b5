"""The consumer's queue in the database, and the errors that postpone a message."""

import asyncio
import logging
import threading
from datetime import timedelta

import psycopg
import pymysql
import pytest
from memory import MILLISECOND, MemorySource, blocking, message
from psycopg.conninfo import conninfo_to_dict
from test_consumer import INSERT, database, db  # noqa: F401

import commitsend
from commitsend._drivers import sync_driver
from commitsend.consumer import (
    AsyncConsumer,
    AsyncDatabase,
    Consumer,
    ConsumerError,
    Database,
    Handlers,
    Health,
    Permanent,
    RetryAfter,
    Unavailable,
)
from commitsend.consumer._calls import call, defer
from commitsend.consumer._job import Deferral, Job, reference
from commitsend.testing import FakeOutbox

HOUR = timedelta(hours=1)


class Store:
    """A database with the schema, and a connection that sees what is committed."""

    def __init__(self, connection, database):  # noqa: F811
        self.connection, self.database = connection, database
        self.mysql = isinstance(connection, pymysql.Connection)

    def run(self, sql):
        with self.connection.cursor() as cursor:
            cursor.execute(sql.replace("outbox.", "outbox_") if self.mysql else sql)
            return list(cursor.fetchall()) if cursor.description else []

    def rows(self, columns, table, name):
        return self.run(f"select {columns} from outbox.{table} where consumer = '{name}'")

    def fill(self, name, messages):
        policy = Consumer(name, print, database=Database.psycopg(""))._settings
        driver = sync_driver(self.connection)
        with driver.transaction():
            for each in messages:
                job = Job(each, reference=reference(name, each))
                storing = defer(policy, job, Deferral(), "utf-8", has_queue=True)
                driver.fetch(storing.query("outbox", self.mysql))


@pytest.fixture(scope="module", params=["postgres", "mysql"])
def store(request, new_database, new_mysql):
    if request.param == "postgres":
        url = new_database()
        with psycopg.connect(url, autocommit=True) as connection:
            yield Store(connection, Database.psycopg(url))
        return
    options = new_mysql()
    with pymysql.connect(**options, autocommit=True) as connection:
        commitsend.migrate(connection)
        yield Store(connection, Database.pymysql(**options))


def run_until(consumer, condition):
    def run():
        result = consumer.run()
        if isinstance(consumer, AsyncConsumer):
            asyncio.run(result)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        for _ in range(12_000):
            if consumer.health() is Health.RUNNING and condition():
                return
            thread.join(0.005)
            assert thread.is_alive()
        pytest.fail("the condition never held")
    finally:
        consumer.stop()
        thread.join()


def test_each_library_reads_the_queue_without_a_broker(db, observer, effects, name, caplog):  # noqa: F811
    async def handler(messages, tx):
        sizes.append(len(messages))
        for each in messages:
            await db.run(tx, INSERT.format(each.json()))

    sizes, is_async = [], isinstance(db.database, AsyncDatabase)
    Store(observer, None).fill(name, [message(b"%d" % n, key=b"k") for n in range(5)])
    consumer = (AsyncConsumer if is_async else Consumer)(
        name, batch_handler=handler if is_async else blocking(handler), database=db.database
    )
    with caplog.at_level(logging.INFO, "commitsend"):
        run_until(consumer, effects)
    assert (effects(), sizes) == (list("01234"), [5])
    start, end = caplog.messages
    assert "reads only its queue" in start
    assert end == f'consumer "{name}" stopped: the application asked for a shutdown'


@pytest.fixture
def serializable(url, admin, engine):
    """Makes that the default for new connections."""
    alter = f"alter database {conninfo_to_dict(url)['dbname']}"
    admin.execute(f"{alter} set default_transaction_isolation = serializable")
    engine.dispose()
    yield
    admin.execute(f"{alter} reset default_transaction_isolation")
    engine.dispose()


def test_only_handlers_keep_a_stricter_isolation_level(db, observer, serializable, effects, name):  # noqa: F811
    async def handler(received, tx):
        await db.run(tx, f"insert into effect (note) select 'handler ' || {level}")

    level = "current_setting('transaction_isolation')"
    is_async = isinstance(db.database, AsyncDatabase)
    observer.execute(
        f"""create function note_level() returns trigger language plpgsql security definer as $$
            begin insert into public.effect (note) select 'fetch ' || {level}; return null; end $$;
        create trigger note_level after insert on outbox.inbox_lease
            execute function note_level()"""
    )
    Store(observer, None).fill(name, [message()])
    consumer = (AsyncConsumer if is_async else Consumer)(
        name, handler if is_async else blocking(handler), database=db.database
    )
    try:
        run_until(consumer, lambda: len(set(effects())) == 2)
    finally:
        observer.execute("drop function note_level cascade")
    assert set(effects()) == {"fetch read committed", "handler serializable"}


def test_shutdown_releases_the_keys_that_it_holds(store, name):
    def handler(received, tx):
        started.set()
        closed.wait()

    def until(source):
        if source.feed.scheduler.closed:
            closed.set()
        return started.is_set()

    started, closed = threading.Event(), threading.Event()
    store.fill(name, [message(key=b"k") for _ in range(3)])
    MemorySource(name, store.database, [], until, handler=handler).run()
    fetch = call("inbox_fetch", name, "1" * 32, "", 10).query("outbox", store.mysql)
    assert len(sync_driver(store.connection).fetch(fetch)) == 2


def test_postponed_batch_uses_no_attempt_and_other_keys_continue(store, name, caplog):
    def handler(messages, tx):
        calls.append([(each.payload, each.attempt) for each in messages])
        if errors and messages[0].key == b"k":
            raise errors.pop(0)

    def until(source):
        return len(calls) == 2 and source.is_acknowledged()

    calls, errors = [], [RetryAfter(HOUR, "rate limit")]
    messages = [message(b"1", key=b"k"), message(b"2", key=b"k"), message(b"3", key=b"free")]
    options = {"batch_handler": handler, "batch_size": 2, "workers": 1, "max_attempts": 1}
    MemorySource(name, store.database, messages, until, **options).run()
    assert calls == [[(b"1", 1), (b"2", 1)], [(b"3", 1)]]
    assert store.rows("attempts", "inbox_deferred", name) == [(0,), (0,)]

    calls.clear()
    errors += [RetryAfter(-HOUR), Unavailable("the bank is down")]
    store.run(f"update outbox.inbox_deferred set due_at = '2000-01-01' where consumer = '{name}'")
    consumer = Consumer(
        name, broker=f"inbox:{name}", source="t", database=store.database, **options
    )
    run_until(consumer, lambda: not store.rows("1", "inbox_deferred", name))
    assert [batch[0] for batch in calls[:3]] == [(b"1", 1)] * 3
    assert (calls[-1][-1], store.rows("1", "inbox_dead", name)) == ((b"2", 1), [])
    assert caplog.text.count("the bank is down") == len(caplog.records) == 1


def test_failing_keys_beyond_max_pending_leave_memory(store, name):
    messages = [message(key=b"%d" % n) for n in range(5)]
    options = {"handler": lambda *_: 1 / 0, "max_pending": 2, "initial_backoff": HOUR}
    MemorySource(name, store.database, messages, MemorySource.is_acknowledged, **options).run()
    assert store.rows("attempts", "inbox_deferred", name) == [(1,)] * 5


def test_failed_batch_charges_no_message_behind_a_blocked_key(observer, database, name):  # noqa: F811
    def handler(messages, tx):
        if messages[0].key == b"k":
            with pytest.raises(psycopg.DataError):
                tx.execute("select 1/0")
            raise Permanent("rejected")

    def is_settled():
        # The last message is queued once the key is blocked, and has to wait for the one worker.
        if store.rows("1", "inbox_dead", name) and not last:
            last.append(message())
            store.fill(name, last)
        return store.rows("1", "inbox", name)

    store, last = Store(observer, database), []
    store.fill(name, [message(key=b"k") for _ in range(2)])
    options = {"database": database, "on_dead": "block_key", "workers": 1}
    run_until(Consumer(name, batch_handler=handler, **options), is_settled)
    assert store.rows("attempts", "inbox_dead", name) == [(1,)]
    assert sorted(store.rows("blocked, attempts", "inbox_deferred", name)) == [(0, 0), (1, 1)]


def test_handler_that_commits_and_postpones_is_dead_lettered(store, name):
    def handler(messages, tx):
        sync_driver(tx).execute("commit")
        raise Unavailable("down")

    store.fill(name, [message(key=b"k") for _ in range(2)])
    consumer = Consumer(name, batch_handler=handler, database=store.database)
    run_until(consumer, lambda: len(store.rows("1", "inbox_dead", name)) == 2)
    assert store.rows("1", "inbox", name) == []


def test_batch_is_split_before_an_unknown_type_is_postponed(store, name, caplog):
    def handler(messages, tx):
        for each in messages:
            handlers(each, tx)

    handlers = Handlers()
    handlers.ignore("old")
    messages = [message(topic=topic, key=b"k") for topic in ("old", "new", "old", "old", "old")]
    options = {"batch_handler": handler, "max_attempts": 1}
    MemorySource(name, store.database, messages, MemorySource.is_acknowledged, **options).run()
    assert store.rows("attempts", "inbox_deferred", name) == [(0,)] * 4
    assert store.rows("1", "inbox", name) == [(1,)]
    assert 'no handler for event type "new"' in caplog.messages[0]


def test_older_schema_postpones_in_memory_and_needs_a_broker(store, name, caplog):
    def handler(received, tx):
        attempts.append(received.attempt)
        if errors:
            raise errors.pop(0)

    # The last test with this store, because it removes the routine.
    store.run(f"drop {'procedure' if store.mysql else 'function'} outbox.inbox_fetch")
    attempts, errors = [], [RetryAfter(MILLISECOND), KeyError(), RetryAfter(MILLISECOND)]
    until = lambda _: store.rows("1", "inbox", name)  # noqa: E731
    MemorySource(name, store.database, [message()], until, handler=handler).run()
    assert (attempts, caplog.text.count("Hint: run outbox migrate")) == ([1, 1, 2, 2], 1)
    with pytest.raises(ConsumerError, match="Hint: run outbox migrate"):
        Consumer(name, handler, database=store.database).run()


def test_postponing_uses_no_attempt_in_a_test_outbox():
    def handler(received, tx):
        attempts.append(received.attempt)
        raise errors.pop(0)

    attempts, errors = [], [Unavailable(), RetryAfter(HOUR), KeyError(), KeyError()]
    with FakeOutbox() as outbox:
        outbox.subscribe(handler, "t")
        commitsend.enqueue(None, "t", 1)
        for error in errors.copy():
            with pytest.raises(type(error)):
                outbox.drain()
    assert attempts == [1, 1, 1, 2]

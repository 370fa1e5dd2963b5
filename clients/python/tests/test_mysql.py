"""PyMySQL, SQLAlchemy and Django on a real MySQL or MariaDB."""

import asyncio
import os
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from uuid import uuid4

import pymysql
import pytest
import scenarios
import sqlalchemy
from django.core.management import call_command
from django.db import DatabaseError, connections, transaction
from memory import MILLISECOND, WAITING, MemorySource, blocking, message
from pymysql.constants import CLIENT
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

import commitsend
from commitsend import (
    Message,
    NoTransactionError,
    TransactionAbortedError,
    accept,
    apply_once,
    enqueue,
    enqueue_many,
)
from commitsend import django as commitsend_django
from commitsend.consumer import ConsumerError, Database
from commitsend.testing import capture, pending_timer

INSERT = "insert into effect (note) values ('{}')"
ERRORS = (pymysql.MySQLError, sqlalchemy.exc.DBAPIError, DatabaseError)
TEXT = "Zü🦀 '\"\\"


def run(tx, sql):
    if isinstance(tx, orm.Session):
        return tx.execute(sqlalchemy.text(sql))
    with tx.cursor() as cursor:
        cursor.execute(sql)
        while cursor.description is None and cursor.nextset():
            pass
        return list(cursor.fetchall())


@pytest.fixture(scope="module")
def options():
    """The connections use latin1 and a time zone other than UTC, which must not matter."""
    if not os.environ.get("OUTBOX_TEST_MYSQL_URL"):
        pytest.fail("set OUTBOX_TEST_MYSQL_URL to a superuser's MySQL URL")
    url = sqlalchemy.make_url(os.environ["OUTBOX_TEST_MYSQL_URL"])
    login = {**url.translate_connect_args(username="user"), "ssl_disabled": True}
    name = f"python_{uuid4().hex}"
    files = sorted((Path(__file__).parents[3] / "migrations/mysql").glob("*.sql"))
    schema = re.sub(r"(?m)^delimiter .*", "", "".join(file.read_text("utf-8") for file in files))
    script = f"""create database {name}; use {name};
        set names utf8mb4 collate utf8mb4_bin, sql_mode = 'STRICT_ALL_TABLES';
        {schema.replace("$$", ";")}
        create table outbox_migrations (version int, additive boolean);
        create table effect (id serial, note text);
        create table slot (id int primary key, n int);
        insert into slot values {", ".join(f"({id}, 0)" for id in range(1, 100))}"""
    with pymysql.connect(**login, autocommit=True, client_flag=CLIENT.MULTI_STATEMENTS) as admin:
        run(admin, script)
        zone = "set time_zone = '+05:00'"
        yield {**login, "database": name, "charset": "latin1", "init_command": zone}
        run(admin, f"drop database {name}")


@pytest.fixture
def observer(options):
    with pymysql.connect(**options, autocommit=True) as connection:
        run(connection, "delete from effect")
        yield connection


@pytest.fixture(params=["pymysql", "sqlalchemy"])
def db(request, options):
    if request.param == "pymysql":
        yield SimpleNamespace(
            connect=lambda autocommit=False: pymysql.connect(**options, autocommit=autocommit),
        )
        return
    engine = sqlalchemy.create_engine("mysql+pymysql://", connect_args=options)
    engines = {False: engine, True: engine.execution_options(isolation_level="AUTOCOMMIT")}
    yield SimpleNamespace(
        connect=lambda autocommit=False: orm.Session(engines[autocommit]),
    )
    engine.dispose()


@pytest.fixture(scope="module")
def django_mysql(options, django_databases):
    """The alias of a MySQL database."""
    pymysql.install_as_MySQLdb()
    settings = {"ENGINE": "django.db.backends.mysql", "NAME": options["database"]}
    aliases = {"default": {}, "mysql": {**settings, "OPTIONS": options}}
    connections.settings["mysql"] = connections.configure_settings(aliases)["mysql"]
    yield "mysql"
    connections["mysql"].close()
    del connections["mysql"], connections.settings["mysql"]


@pytest.fixture(params=["pymysql", "sqlalchemy", "django"])
def database(request, options, django_mysql):
    engine = sqlalchemy.create_engine("mysql+pymysql://", connect_args=options)
    yield {
        "pymysql": Database.pymysql(**options),
        "sqlalchemy": Database.sqlalchemy(engine),
        "django": Database.django(django_mysql),
    }[request.param]
    engine.dispose()


@pytest.fixture
def consume(observer, name):
    """Runs a consumer, by default until every message has an outcome."""

    def is_done(source):
        sql = f"select 1 from outbox_inbox_deferred where consumer = '{name}'"
        return source.is_acknowledged() and not run(observer, sql)

    def consume(database, messages, handler, until=is_done, **options):
        MemorySource(name, database, messages, until, handler=handler, **options).run()

    return consume


def notes(observer):
    return [note for (note,) in run(observer, "select note from effect order by id")]


@contextmanager
def rival(options):
    """Yields a transaction that has written more than a handler, so it wins a deadlock."""
    with pymysql.connect(**options) as connection, ThreadPoolExecutor() as threads:
        run(connection, "update slot set n = n + 1 where id > 1")
        yield lambda sql: threads.submit(run, connection, sql)


def deadlock(tx, options):
    with rival(options) as start:
        run(tx, "update slot set n = n + 1 where id = 1")
        start("update slot set n = n + 1 where id = 1")
        run(tx, "update slot set n = n + 1 where id = 2")


def ignore_deadlock(tx, options):
    with suppress(*ERRORS):
        deadlock(tx, options)
    run(tx, INSERT.format("after the deadlock"))


def test_messages_commit_and_roll_back_with_the_transaction(db, observer):
    with capture(observer) as messages, db.connect() as tx:
        enqueue(tx, "orders", "lost")
        tx.rollback()
        id = enqueue(tx, "orders", {"id": 1})
        with pytest.raises(ERRORS, match="message 2: topic"):
            enqueue_many(tx, [Message("orders", 1), Message("bad topic", 1)])
        tx.commit()
    assert [(each.id, each.json(), each.key) for each in messages] == [(id, {"id": 1}, None)]
    assert id.version == 7


@pytest.mark.parametrize("batch", [False, True])
def test_every_field_is_stored(db, observer, batch):
    at, hour = datetime(2100, 1, 2, 3, 4, 5, 6, UTC), timedelta(hours=1)
    fields = {"key": TEXT, "headers": {"h": TEXT}, "content_type": "a/b", "id": uuid4()}
    fields |= {"deliver_after": at, "expires_at": at + hour}
    sent = [
        Message("orders", b"\0\xff", **fields),
        Message("orders", TEXT, delay=hour, expires_in=2 * hour),
        Message("orders", key=b"\xff", tombstone=True),
    ]
    with capture(observer) as messages, db.connect() as tx:
        before = run(observer, "select utc_timestamp(6)")[0][0].replace(tzinfo=UTC)
        ids = enqueue_many(tx, sent) if batch else [enqueue_many(tx, [one])[0] for one in sent]
        after = run(observer, "select utc_timestamp(6)")[0][0].replace(tzinfo=UTC)
        tx.commit()
    full, delayed, tombstone = messages
    assert [each.id for each in messages] == ids
    assert {name: getattr(full, name) for name in fields} == fields
    assert [each.payload for each in messages] == [b"\0\xff", TEXT.encode(), b""]
    assert before <= delayed.deliver_after - hour <= after
    assert delayed.expires_at - delayed.deliver_after == hour
    assert (tombstone.key, tombstone.tombstone) == ("/w==", True)


def test_autocommit_is_rejected_outside_a_transaction(db, observer):
    with capture(observer) as messages, db.connect(autocommit=True) as tx:
        with pytest.raises(NoTransactionError):
            enqueue(tx, "orders", 1)
        with pytest.raises(NoTransactionError):
            accept(tx, "billing", uuid4())
        enqueue(tx, "orders", 2, allow_autocommit=True)
        run(tx, "begin")
        enqueue(tx, "orders", 3)
        run(tx, "commit")
    assert [each.json() for each in messages] == [2, 3]


def test_apply_once_skips_duplicates_and_detects_an_ignored_deadlock(db, options, observer, name):
    id = uuid4()
    with db.connect() as tx:
        with pytest.raises(TransactionAbortedError):
            apply_once(tx, name, id, lambda tx: ignore_deadlock(tx, options))
        ran = [apply_once(tx, name, id, lambda tx: run(tx, INSERT.format("a"))) for _ in "12"]
    assert (ran, notes(observer)) == ([True, False], ["a"])


def test_apply_once_uses_a_savepoint_in_an_open_transaction(db, observer, name):
    with db.connect() as tx:
        run(tx, INSERT.format("outer"))
        with pytest.raises(ZeroDivisionError):
            apply_once(tx, name, uuid4(), lambda tx: (run(tx, INSERT.format("lost")), 1 / 0))
        assert apply_once(tx, name, uuid4(), lambda tx: run(tx, INSERT.format("inner")))
        assert notes(observer) == []
        tx.commit()
    assert notes(observer) == ["outer", "inner"]


def test_apply_once_suspends_autocommit(options, observer, name):
    with pytest.raises(TransactionAbortedError):
        apply_once(observer, name, uuid4(), lambda tx: ignore_deadlock(tx, options))
    assert (notes(observer), observer.get_autocommit()) == ([], True)


def test_django_enqueues_and_applies_once(django_mysql, options, observer, name):
    using, id = django_mysql, uuid4()

    def apply_once(handler):
        return commitsend_django.apply_once(name, id, handler, using=using)

    with capture(observer) as messages:
        with pytest.raises(NoTransactionError):
            commitsend_django.enqueue("orders", "outside", using=using)
        with suppress(KeyError), transaction.atomic(using):
            commitsend_django.enqueue("orders", "lost", using=using)
            raise KeyError
        with transaction.atomic(using), capture(connections[using]) as uncommitted:
            commitsend_django.enqueue("orders", TEXT, delay=timedelta(hours=1), using=using)
        with pytest.raises(TransactionAbortedError):
            apply_once(lambda: ignore_deadlock(connections[using], options))
        batch = [Message("orders", "a"), Message("orders", "b")]
        ran = [apply_once(lambda: commitsend_django.enqueue_many(batch, using=using)) for _ in "12"]
    assert [each.payload.decode() for each in messages] == [TEXT, "a", "b"]
    assert (uncommitted, ran, notes(observer)) == (messages[:1], [True, False], [])


def test_django_migrates_with_a_login_that_cannot_install_the_schema(
    django_mysql, new_mysql, observer, monkeypatch, caplog
):
    login, user = new_mysql(), f"python_{uuid4().hex[:16]}"
    database, connection = login["database"], connections[django_mysql]
    run(observer, f"create user {user}")
    try:
        run(observer, f"grant all on {database}.django_migrations to {user}")
        connection.close()
        monkeypatch.setitem(connection.settings_dict, "NAME", database)
        limited = {**login, "user": user, "password": ""}
        monkeypatch.setitem(connection.settings_dict, "OPTIONS", limited)
        call_command("migrate", database=django_mysql, verbosity=0)
    finally:
        connection.close()
        run(observer, f"drop user {user}")
    assert "Hint: run `outbox migrate`" in caplog.text
    assert run(observer, f"select distinct app from {database}.django_migrations") == [
        ("commitsend",)
    ]


def test_deadlock_and_lost_connection_each_use_an_attempt(database, consume, options, observer):
    failures = [lambda tx: deadlock(tx, options), lambda tx: run(tx, "kill connection_id()")]

    def handler(received, tx):
        run(tx, INSERT.format(received.attempt))
        if received.attempt <= len(failures):
            failures[received.attempt - 1](tx)

    consume(database, [message(key=b"k")] * 2, handler, max_attempts=3)
    assert notes(observer) == ["3"]


def test_closing_transaction_commits_once(database, consume, observer):
    def handler(received, delivery):
        if received.topic == "writes":
            with delivery.transaction() as tx:
                run(tx, INSERT.format(received.attempt))
                assert received.attempt == 2

    messages = [message(key=b"k"), message(topic="writes", key=b"k")]
    consume(database, messages * 2, handler, transactional=False, connections=1)
    assert notes(observer) == ["2"]


def test_timeout_kills_the_connection(database, consume, observer, name):
    sleep, sessions = f"select sleep(3600), '{name}'", []

    def handler(received, tx):
        run(tx, INSERT.format("lost"))
        with suppress(*ERRORS):
            run(tx, sleep)

    def until(source):
        sql = f"""select 1 from information_schema.processlist
            where state = 'User sleep' and locate('{name}', info)"""
        sleeps = run(observer, sql)
        if sleeps and not sessions:
            sessions.append(source.engine._sessions["worker-0"])
            sessions[0]._deadline = 0
        return source.is_acknowledged() and not sleeps and sessions[0].ended

    consume(database, [message()], handler, until, workers=1, max_attempts=1)
    [(error,)] = run(observer, f"select error from outbox_inbox_dead where consumer = '{name}'")
    assert b"timed out" in error
    assert notes(observer) == []


def test_failing_handlers_are_dead_lettered(database, consume, options, observer, name):
    def handler(received, tx):
        if received.topic == "fails":
            raise ValueError(TEXT)
        ignore_deadlock(tx, options)

    fields = {"key": b"\xff", "headers": {"h": TEXT}, "content_type": "a/b"}
    sent = [message(b"\0", topic="fails", **fields), message(topic="ignores", key=b"\xff")]
    consume(database, sent, handler)
    failed, ignored = run(
        observer,
        f"""select message_id, record_key, payload, content_type, attempts, error
        from outbox_inbox_dead where consumer = '{name}' order by id""",
    )
    assert failed == (sent[0].id.bytes, b"\xff", b"\0", b"a/b", 2, f"ValueError: {TEXT}".encode())
    assert b"a deadlock ended its transaction" in ignored[-1]
    assert notes(observer) == []


def test_long_error_is_cut_between_characters(database, consume, observer, name):
    def handler(received, tx):
        raise ValueError("€" * 2000)

    consume(database, [message()], handler, max_attempts=1)
    [(error,)] = run(observer, f"select error from outbox_inbox_dead where consumer = '{name}'")
    assert error.decode().endswith("€" * 1000)


def test_consumer_reports_progress_and_prunes(database, consume, observer, name):
    run(observer, f"insert into outbox_inbox values ('{name}', 'old', '2000-01-01')")
    state = f"""select waiting, (select count(*) from outbox_inbox where consumer = '{name}')
        from outbox_inbox_consumer where consumer = '{name}'"""
    settings = {"inbox_retention": timedelta(days=1), "report_interval": 20 * MILLISECOND}
    done = [(WAITING, 1)]
    consume(
        database, [message()], lambda *_: None, lambda _: run(observer, state) == done, **settings
    )
    assert run(observer, f"select 1 from outbox_inbox_pruned where consumer = '{name}'")


def test_missing_schema_stops_the_consumer(options, consume):
    database = Database.pymysql(**{**options, "database": "mysql"})
    with pytest.raises(ConsumerError, match=r"outbox init.*commitsend\.migrate"):
        consume(database, [message()], print)


def function_named(name):
    return pending_timer if name == "pending_timer" else getattr(commitsend, name)


def test_handler_sets_timers_enqueues_once_and_erases(database, consume, observer):
    def handler(_, tx):
        async def call(name, *args, **options):
            return function_named(name)(tx, *args, **options)

        blocking(scenarios.timers)(call)
        blocking(scenarios.once_and_erase)(call)
        run(tx, INSERT.format("done"))

    consume(database, [message()], handler)
    assert notes(observer) == ["done"]


def test_async_session_runs_the_same_calls(options):
    async def main():
        login = {name: value for name, value in options.items() if name != "ssl_disabled"}
        engine = create_async_engine("mysql+asyncmy://", connect_args=login)
        async with AsyncSession(engine) as session, session.begin():

            def call(name, *args, **options):
                return session.run_sync(function_named(name), *args, **options)

            await scenarios.timers(call)
            await scenarios.once_and_erase(call)
        await engine.dispose()

    asyncio.run(main())


def test_timer_needs_a_transaction_and_rolls_back_with_it(db, observer, name):
    with db.connect(autocommit=True) as tx:
        with pytest.raises(NoTransactionError):
            commitsend.cancel_timer(tx, name)
        commitsend.set_timer(tx, name, "t", 1, at=scenarios.AT, allow_autocommit=True)
    with db.connect() as tx:
        assert commitsend.cancel_timer(tx, name)
        with pytest.raises(ERRORS, match="Europe/Atlantis"):
            commitsend.set_timer(tx, name, "t", 2, cron="@daily", time_zone="Europe/Atlantis")
        tx.rollback()
    assert pending_timer(observer, name).json() == 1


def test_only_the_store_limits_the_payload(options, observer):
    payload = os.urandom(2 << 20)
    run(observer, "call outbox_set_payload_limit(2097152)")
    try:
        with pymysql.connect(**options) as tx, capture(tx) as sent:
            enqueue(tx, "t", payload)
        assert [m.payload == payload for m in sent] == [True]
    finally:
        run(observer, "call outbox_set_payload_limit(1048576)")

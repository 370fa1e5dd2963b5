"""The test outbox and the fake behave alike, through every kind of connection."""

import asyncio
import re
import sqlite3
from contextlib import closing, nullcontext, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import Mock
from uuid import uuid4

import psycopg
import pymysql
import pytest
import scenarios
import sqlalchemy
from connections import MYSQL, SQLITE, opened
from memory import blocking, done
from sqlalchemy import orm
from test_drivers import KINDS

import commitsend
from commitsend import Message, TransactionAbortedError, aio
from commitsend._drivers.bridge import entered
from commitsend.testing import (
    AsyncTestOutbox,
    FakeOutbox,
    TestOutbox,
    capture,
    pending_timer,
    pending_timer_async,
    reset,
    run_handler,
    run_handler_async,
)

HOUR = timedelta(hours=1)
TEXT = scenarios.TEXT


@pytest.fixture(scope="module")
def mysql(new_mysql):
    options = {**new_mysql(), "init_command": "set time_zone = '+05:00'"}
    with pymysql.connect(**options) as connection:
        commitsend.migrate(connection)
        connection.query("create table effect (note text)")
    return options


@pytest.fixture(params=[*KINDS, *MYSQL, *SQLITE])
def run(request, url, observer, django_databases, monkeypatch):
    """Runs `scenario(db, outbox)` in a transaction that is rolled back. SQLite gets the fake."""
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "true")
    kind = request.param
    target = request.getfixturevalue("mysql") if kind in MYSQL else {} if kind in SQLITE else url

    async def main(scenario):
        async with opened(kind, target) as db:
            async with db.rolled_back():
                if kind in SQLITE:
                    await db.query(db.tx, "create table effect (note text)")
                outbox = await done((AsyncTestOutbox.start if db.is_async else TestOutbox)(db.tx))
                await done(outbox.reset())
                db.subscribe = lambda handler, *topics, **options: outbox.subscribe(
                    handler if db.is_async else blocking(handler), *topics, **options
                )
                await scenario(db, outbox)
            if kind not in SQLITE:
                assert await db.query(db.tx, "select note from effect") == []

    def start(scenario):
        with FakeOutbox() if kind in SQLITE else nullcontext():
            asyncio.run(main(scenario))

    return start


def test_drain_delivers_in_order_and_rolls_back_a_failure(run):
    async def scenario(db, outbox):
        seen, batches = [], []

        async def handle(message, tx):
            seen.append((message.json(), message.attempt))
            await db.query(tx, f"insert into effect (note) values ('{message.json()}')")
            if message.json() == 1:
                await db.call(tx, "enqueue", "b", 3)
            if message.attempt == 1 and message.json() == 1:
                raise KeyError("first")

        async def handle_batch(messages, tx):
            batches.append([(m.type, m.key, m.headers.get("h")) for m in messages])

        db.subscribe(handle, "a", "b")
        db.subscribe(handle_batch, "a", batch=True)
        id = await db.call(db.tx, "enqueue", "a", 1, type="t", key=b"\xff", headers={"h": TEXT})
        more = [Message("a", 0, id=id), Message("a", 2), Message("nobody", 0)]
        await db.call(db.tx, "enqueue_many", more)
        with pytest.raises(KeyError, match="first"):
            await done(outbox.drain())
        assert await done(outbox.drain(twice=True)) == 5
        assert await done(outbox.drain()) == 0
        assert seen == [(1, 1), (1, 2), (1, 2), (2, 1), (2, 1), (3, 1), (3, 1)]
        assert batches == [[("t", b"\xff", TEXT), ("a", None, None)]] * 2
        assert await db.query(db.tx, "select note from effect order by note") == ["1", "2", "3"]
        assert [m.json() for m in await done(outbox.enqueued())] == [1, 0, 2, 0, 3]

    run(scenario)


def test_drain_repeats_a_handlers_call_but_not_its_closing_transaction(run):
    async def scenario(db, outbox):
        calls = []

        async def handle(message, delivery):
            calls.append(message.attempt)
            with suppress(KeyError):
                async with entered(delivery.transaction(), db.is_async) as tx:
                    await db.query(tx, f"insert into effect (note) values ('{len(calls)}')")
                    if message.attempt == 1:
                        raise KeyError("swallowed")
            if len(calls) == 3:
                raise ValueError("after the commit")

        db.subscribe(handle, "t", transactional=False)
        await db.call(db.tx, "enqueue", "t", 1)
        with pytest.raises(KeyError, match="swallowed"):
            await done(outbox.drain())
        with pytest.raises(ValueError, match="after the commit"):
            await done(outbox.drain(twice=True))
        assert await done(outbox.drain()) == 0
        assert (calls, await db.query(db.tx, "select note from effect")) == ([1, 2, 2], ["3"])

    run(scenario)


def test_documented_handler_without_a_transaction_charges_and_records():
    page = (Path(__file__).parents[3] / "docs/clients/python.md").read_text("utf-8")
    [code] = [b for b in re.findall(r"```python\n(.*?)```", page, re.S) if "delivery" in b]
    names, tx = {"bank": Mock(), "url": ""}, Mock()
    exec(code, names)
    run_handler(names["charge"], tx, "orders", {"id": 42}, transactional=False)
    assert tx.execute.call_args.args[1] == [names["bank"].charge.return_value.id]


def test_advance_moves_delays_expiry_timers_and_dedup_windows(run):
    async def scenario(db, outbox):
        seen = []

        async def handle(message, tx):
            seen.append(message)

        async def after(hours):
            seen.clear()
            await done(outbox.advance(hours * HOUR))
            await done(outbox.drain())
            return [message.json() for message in seen]

        async def call(name, *arguments, **options):
            return await db.call(db.tx, name, *arguments, **options)

        db.subscribe(handle, "t")
        once = {"dedup_key": "k", "dedup_window": 3 * HOUR}
        await call("enqueue", "t", [1], delay=2 * HOUR)
        await call("enqueue", "t", [2], expires_in=HOUR / 2)
        await call("enqueue_once", "t", [3], **once)
        id = await call("set_timer", TEXT, "t", [5], after=4 * HOUR, type="late", key=TEXT)
        await call("set_timer", "early", "t", [4], at=datetime.now(UTC) + 3 * HOUR)
        daily = await call("set_timer", "daily", "t", [6], cron="@daily")
        assert await after(1) == [[3]]
        await call("enqueue", "t", [7], delay=2 * HOUR)
        await call("enqueue_once", "t", [8], **once)
        assert await after(1) == [[1]]
        assert await after(48) == [[7], [4], [5]]
        assert (seen[2].id, seen[2].type, seen[2].key_text) == (id, "late", TEXT)
        assert scenarios.hours_until(seen[2].time) == 50
        assert not await call("cancel_timer", TEXT)

        await call("enqueue_once", "t", [9], **once)
        await call("set_timer", "now", "t", [10], after=HOUR)
        for name in ("now", "daily", "daily"):
            await done(outbox.fire_timer(name))
        assert await after(0) == [[9], [10], [6], [6]]
        assert seen[2].id != daily
        assert "outbox-occurrence" in seen[2].headers
        with pytest.raises(LookupError, match='no timer "now" is waiting'):
            await done(outbox.fire_timer("now"))

        assert await call("accept", "c", id)
        await done(outbox.reset())
        assert await done(outbox.enqueued()) == []
        assert await call("accept", "c", id)
        assert not await call("cancel_timer", "daily")
        await call("enqueue_once", "t", [11], id=id, **once)
        assert await after(0) == [[11]]

    run(scenario)


def test_handler_has_its_own_transaction_if_none_is_open(url, effects):
    with psycopg.connect(url) as connection:
        outbox = TestOutbox(connection)
        outbox.subscribe(lambda m, tx: tx.execute("insert into effect (note) values ('a')"), "t")
        with connection.transaction():
            commitsend.enqueue(connection, "t", 1)
        with connection.transaction(force_rollback=True):
            commitsend.enqueue(connection, "t", 2)
            assert len(outbox.enqueued()) == 2
        assert outbox.drain(twice=True) == 1
        assert effects() == ["a"]


def test_handler_cannot_abort_silently_or_keep_a_role(observer):
    def swallow(message, tx):
        with suppress(psycopg.Error):
            tx.execute("select 1/0")

    with observer.transaction(force_rollback=True):
        outbox = TestOutbox(observer)
        outbox.subscribe(lambda m, tx: tx.execute("set local role pg_monitor"), "role")
        outbox.subscribe(swallow, "swallow")
        commitsend.enqueue(observer, "role", 1)
        assert outbox.drain() == 1
        commitsend.enqueue(observer, "swallow", 1)
        with pytest.raises(TransactionAbortedError):
            outbox.drain()
        assert len(outbox.enqueued()) == 2


def test_sqlalchemy_handler_cannot_end_the_tests_transaction(engine, effects):
    def handle(message, tx):
        tx.execute(sqlalchemy.text("insert into effect (note) values ('a')"))
        getattr(tx, tx.info["end"][message.json()])()

    with orm.Session(engine) as session:
        outbox = TestOutbox(session, session_options={"info": {"end": ["commit", "rollback"]}})
        outbox.subscribe(handle, "t")
        commitsend.enqueue_many(session, [Message("t", 0), Message("t", 1)])
        with pytest.raises(TransactionAbortedError):
            outbox.drain()
        assert session.scalar(sqlalchemy.text("select count(*) from effect")) == 1
    assert effects() == []


def test_store_with_a_destination_causes_a_warning_and_rejects_a_reset(observer, caplog):
    with observer.transaction(force_rollback=True):
        observer.execute(
            "alter table outbox.destination drop constraint destination_config_readable;"
            "insert into outbox.destination (name, publisher, config) values ('d', 'log', '{}')"
        )
        TestOutbox(observer)
        assert "a relay delivers each message that a test commits" in caplog.text
        with pytest.raises(RuntimeError, match=r"^reset rejects a store that has destinations"):
            reset(observer)


def test_drain_stops_a_handler_that_triggers_itself():
    with FakeOutbox() as outbox:
        outbox.subscribe(lambda message, tx: commitsend.enqueue(tx, "t", 1), "t")
        commitsend.enqueue(None, "t", 1)
        with pytest.raises(RuntimeError, match="after 10,000 deliveries"):
            outbox.drain()


@pytest.mark.parametrize("scenario", [scenarios.timers, scenarios.once_and_erase])
@pytest.mark.parametrize("module", [commitsend, aio])
def test_fake_passes_the_scenarios_of_the_databases(scenario, module):
    async def call(name, *arguments, **options):
        pending = pending_timer_async if module is aio else pending_timer
        function = pending if name == "pending_timer" else getattr(module, name)
        return await done(function(Mock(), *arguments, **options))

    with FakeOutbox():
        asyncio.run(scenario(call))


def test_fake_keeps_the_tombstone_of_an_erased_key() -> None:
    with FakeOutbox(), capture(None) as sent:
        commitsend.enqueue(None, "t", 1, key="42")
        commitsend.enqueue(None, "t", key="42", tombstone=True)
        assert commitsend.erase(None, keys=["42"]).messages == 1
    assert [message.tombstone for message in sent] == [True]


def test_fake_checks_arguments_and_applies_once():
    def fail(tx):
        commitsend.enqueue(tx, "t", 1)
        raise KeyError

    id = uuid4()
    with FakeOutbox(), capture(None) as sent:
        with pytest.raises(ValueError, match="payload is None"):
            commitsend.enqueue(None, "t")
        with pytest.raises(KeyError):
            commitsend.apply_once(None, "c", id, fail)
        assert asyncio.run(aio.apply_once(None, "c", id, lambda tx: aio.enqueue(tx, "t", 2)))
        assert not commitsend.apply_once(None, "c", str(id), fail)
    assert [m.json() for m in sent] == [2]


def test_unsupported_database_names_the_fake_once_it_has_ended():
    engine = sqlalchemy.create_engine("sqlite://")
    with closing(sqlite3.connect(":memory:")) as raw, orm.Session(engine) as session:
        for tx in (raw, session):
            with FakeOutbox():
                commitsend.migrate(tx)
                commitsend.enqueue(tx, "t", 1)
            with pytest.raises(TypeError, match=r"Hint: .*commitsend\.testing\.FakeOutbox"):
                commitsend.enqueue(tx, "t", 1)
    engine.dispose()


def test_run_handler_builds_the_message_and_raises_the_handlers_error():
    seen, id = [], uuid4()

    async def handle(message, tx):
        seen.append((message.id, message.type, message.key, message.json(), message.attempt, tx))

    options = {"type": "a", "key": 7, "id": id, "attempt": 2}
    run_handler(blocking(handle), "tx", "t", {"id": id}, **options)
    asyncio.run(run_handler_async(handle, "tx", "t", {"id": id}, **options))
    assert seen == [(id, "a", b"7", {"id": str(id)}, 2, "tx")] * 2
    with pytest.raises(TypeError, match="use run_handler_async"):
        run_handler(handle, None, "t", 1)
    with pytest.raises(StopIteration):
        run_handler(Mock(side_effect=[]), None, "t", 1)


def test_the_manuals_handler_passes_the_manuals_test(observer):
    def place_order(conn, id):
        commitsend.enqueue(conn, "orders", {"id": id, "total": "9.90"}, type="order.placed")

    page = (Path(__file__).parents[3] / "docs/clients/python.md").read_text("utf-8")
    blocks = [b for b in re.findall(r"```python\n(.*?)```", page, re.S) if "handlers" in b]
    names = {"place_order": place_order}
    exec("".join(blocks), names)
    with observer.transaction(force_rollback=True):
        observer.execute("create table invoice (id int, total numeric)")
        names["test_an_order_is_billed_once"](observer)
        assert observer.execute("select total::text from invoice").fetchall() == [("9.90",)]

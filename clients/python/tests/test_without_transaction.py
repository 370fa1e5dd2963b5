"""Handlers without a transaction, with each library and a source in memory."""

# ruff: noqa: F811 (imported fixtures)

import asyncio
import threading
from contextlib import suppress

import pytest
from django.db import connections
from memory import MemorySource, message
from test_consumer import INSERT, consume, database, db, dead, expect  # noqa: F401
from test_queue import Store, store  # noqa: F401

from commitsend import TransactionAbortedError
from commitsend._drivers.bridge import entered
from commitsend.consumer import (
    AsyncDatabase,
    ClaimError,
    ConsumerError,
    Database,
    Permanent,
    cancellation,
)
from commitsend.consumer._job import Job

SHARING = {"transactional": False, "connections": 1}
ACCEPT = "insert into outbox.inbox (consumer, message_id) values (%s, %s)"


def closing(db, delivery):
    return entered(delivery.transaction(), isinstance(db.database, AsyncDatabase))


def test_closing_transaction_decides_the_attempt(db, consume, effects, dead, caplog):
    async def handler(received, delivery):
        calls.append(action := received.topic)
        if action == "none":
            return
        try:
            async with closing(db, delivery) as tx:
                await db.run(tx, INSERT.format(action))
                if action in ("swallow", "translate"):
                    raise KeyError(action)
                if action == "rollback":
                    await db.run(tx, "rollback")
        except KeyError as error:
            if action == "translate":
                raise Permanent("rejected") from error
        if action == "twice":
            async with closing(db, delivery) as tx:
                await db.run(tx, INSERT.format("second"))

    calls, actions = [], ["none", "twice", "translate", "rollback", "swallow", "ok"]
    messages = [message(topic=action, key=b"k") for action in actions]
    consume(db.database, messages * 2, handler, max_attempts=1, **SHARING)
    assert (calls, effects()) == (actions, ["twice", "ok"])
    expect(dead(), [(1, "rejected"), (1, "ended its transaction"), (1, "swallow")])
    assert "failed after its commit" in caplog.text


def test_timeout_ends_the_closing_transaction_and_frees_its_connection(
    db, consume, name, observer, effects, dead
):
    sleep, sessions, cancelled = f"select pg_sleep(3600), '{name}'", [], []

    async def handler(received, delivery):
        async with closing(db, delivery) as tx:
            await db.run(tx, INSERT.format(received.topic))
            if received.topic == "slow":
                with suppress(Exception, asyncio.CancelledError):
                    await db.run(tx, sleep)
                cancelled.append(cancellation().is_set())

    def until(source):
        sql = "select from pg_stat_activity where query = %s and wait_event = 'PgSleep'"
        sleeps = observer.execute(sql, [sleep]).rowcount
        if sleeps and not sessions:
            sessions.append(source.engine._sessions["worker-0"])
            sessions[0]._deadline = 0
        return source.is_acknowledged() and not sleeps and sessions[0].ended

    messages = [message(topic=topic, key=b"k") for topic in ("slow", "next")]
    consume(db.database, messages, handler, until, workers=1, max_attempts=1, **SHARING)
    assert (effects(), cancelled) == (["next"], [True])
    expect(dead(), [(1, "timed out")])


def test_django_threads_share_the_connection_of_the_closing_transaction(django_databases, consume):
    def backend():
        with connections["default"].cursor() as cursor:
            return cursor.execute("select pg_backend_pid()").fetchone()

    def handler(received, delivery):
        backend()
        own.append(connections["default"].connection)
        together.wait()
        with delivery.transaction():
            shared.add(backend())

    together, own, shared = threading.Barrier(4), [], set()
    consume(Database.django(), [message() for _ in range(4)], handler, **SHARING)
    assert (len(shared), [connection.closed for connection in own]) == (1, [True] * 4)


def test_handlers_that_finish_together_are_claimed_together(url, consume, observer, name):
    async def handler(received, delivery):
        await together.wait()

    together, messages = asyncio.Barrier(50), [message() for _ in range(50)]
    consume(AsyncDatabase.psycopg(url), messages, handler, workers=50, **SHARING)
    sql = "select count(*), count(distinct xmin::text) from outbox.inbox where consumer = %s"
    applied, commits = observer.execute(sql, [name]).fetchone()
    assert applied == 50
    assert commits <= 2


def test_failed_claim_is_retried_without_the_handler(database, consume, observer, name, caplog):
    def handler(received, delivery):
        calls.append(received.id)
        observer.execute(f"alter table outbox.inbox add constraint no check (consumer <> '{name}')")

    def until(source):
        if "cannot complete" in caplog.text:
            observer.execute("alter table outbox.inbox drop constraint if exists no")
        return source.is_acknowledged()

    calls = []
    consume(database, [message()], handler, until, **SHARING)
    assert Store(observer, None).rows("message_id", "inbox", name) == [tuple(calls)]


def test_batch_with_a_message_that_was_applied_meanwhile_runs_again_without_it(
    database, consume, observer, name, effects
):
    def handler(batch, delivery):
        if len(batch) == 3:
            observer.execute(ACCEPT, [name, batch[1].id])
        with suppress(ClaimError), delivery.transaction() as tx:
            for each in batch:
                tx.execute(INSERT.format(f"{each.topic}{each.attempt}"))

    Store(observer, None).fill(name, [message(topic=topic, key=b"k") for topic in "abc"])
    consume(database, [], batch_handler=handler, **SHARING)
    assert effects() == ["a1", "c1"]


def test_no_handler_runs_after_a_letter_that_blocks_its_key(store, name):
    def handler(batch, delivery):
        calls.append([each.topic for each in batch])
        if calls[-1] == ["first"]:
            source.feed.scheduler.add([last])
        if batch[0].topic == "first":
            raise Permanent("rejected")

    def until(source):
        return source.acknowledged and not source.feed.scheduler.deferred

    calls, last = [], Job(message(topic="other"))
    store.fill(name, [message(topic=topic, key=b"k") for topic in ("first", "second")])
    options = {"batch_handler": handler, "on_dead": "block_key", "workers": 1, **SHARING}
    source = MemorySource(name, store.database, [], until, **options)
    source.run()
    assert calls == [["first", "second"], ["first"], ["other"]]


def test_transaction_cannot_outlive_its_handler(database, consume, effects, dead):
    def handler(received, delivery):
        blocks.append(delivery.transaction())
        if received.topic == "open":
            blocks[0].__enter__().execute(INSERT.format("lost"))

    blocks, messages = [], [message(topic=topic, key=b"k") for topic in ("open", "late")]
    consume(database, messages, handler, max_attempts=1, **SHARING)
    with pytest.raises(TransactionAbortedError):
        blocks[0].__exit__(None, None, None)
    with pytest.raises(RuntimeError, match="handler has ended"):
        blocks[1].__enter__()
    assert effects() == []
    expect(dead(), [(1, "before its closing transaction")])


def test_revoked_message_cancels_only_its_handler_and_uses_no_attempt(url, name, dead):
    async def handler(received, delivery):
        if received.topic == "revoked":
            scheduler = source.feed.scheduler
            scheduler.drop([job for job in scheduler.jobs() if job.message is received])
            await asyncio.Event().wait()

    messages = [message(topic="revoked"), message()]
    options = {"handler": handler, "workers": 1, "max_attempts": 1, **SHARING}
    source = MemorySource(
        name, AsyncDatabase.psycopg(url), messages, lambda s: s.acknowledged, **options
    )
    assert (source.run().acknowledged, dead()) == ([1], [])


def test_blocking_with_in_an_async_handler_stops_the_consumer(url, consume):
    async def handler(received, delivery):
        with delivery.transaction():
            pass

    with pytest.raises(ConsumerError, match="async with"):
        consume(AsyncDatabase.psycopg(url), [message()], handler, **SHARING)

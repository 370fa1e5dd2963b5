"""Every library for PostgreSQL listens on one connection outside its pool."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Any

import pytest
import sqlalchemy
from applications import LIBRARIES, open_application
from memory import blocking, message
from psycopg_pool import ConnectionPool
from test_queue import Store, run_until

from commitsend.consumer import (
    AsyncConsumer,
    AsyncDatabase,
    Consumer,
    Database,
    _channel,
    _listener,
    _queue,
)

ON_POSTGRES = [each for each in LIBRARIES if "mysql" not in each] + ["async-sqlalchemy-psycopg"]
LISTENERS = (
    "select pid from pg_stat_activity where datname = current_database()"
    " and query = 'listen outbox_inbox' and state = 'idle' and application_name = 'shop'"
)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(120):
        while not condition():
            await asyncio.sleep(0.02)


async def ignore(*_: object) -> None:
    pass


@pytest.mark.usefixtures("django_databases")
@pytest.mark.parametrize("library", ON_POSTGRES)
def test_consumers_share_a_listener_that_reconnects_and_closes(
    library: str,
    url: str,
    observer: Any,
    name: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")
    monkeypatch.setattr(_queue, "_RENEW_SECONDS", 3600)
    monkeypatch.setattr(_listener, "_CHECK_SECONDS", 3600)
    monkeypatch.setattr(_listener, "_BACKOFF_SECONDS", (0.01, 0.01))
    store, other = Store(observer, None), f"{name} ü"

    def listeners() -> list[int]:
        return [pid for (pid,) in store.run(LISTENERS)]

    async def deliver(consumer: str) -> None:
        for _ in range(3):  # The fetch that follows a LISTEN can find only one of them.
            store.fill(consumer, [message()])
            observer.execute("select pg_notify('outbox_inbox', %s)", [f"outbox {consumer}"])
            await until(lambda: not store.rows("1", "inbox_lane", consumer))

    async def scenario() -> None:
        async with AsyncExitStack() as stack:
            app = await open_application(stack, library, url)
            kind, handle = (AsyncConsumer, ignore) if app.is_async else (Consumer, blocking(ignore))
            async with kind(name, handle, database=app.database):
                await until(listeners)
                await stack.enter_async_context(kind(other, handle, database=app.database))
                await deliver(other)
                [shared] = listeners()
            observer.execute("select pg_terminate_backend(%s)", [shared])
            await until(lambda: set(listeners()) - {shared})
            await deliver(other)
        await until(lambda: not listeners())

    asyncio.run(scenario())
    assert caplog.messages == []


@pytest.mark.parametrize("library", ["psycopg2", "async-psycopg", "async-sqlalchemy-asyncpg"])
def test_check_finds_a_connection_that_does_not_respond(
    library: str,
    url: str,
    observer: Any,
    name: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(_listener, "_CHECK_SECONDS", 0.05)
    observer.execute("select pg_advisory_lock(1)")

    async def scenario() -> None:
        async with AsyncExitStack() as stack:
            app = await open_application(stack, library, url)
            kind, handle = (AsyncConsumer, ignore) if app.is_async else (Consumer, blocking(ignore))
            async with kind(name, handle, database=app.database, listen=app.database):
                await until(lambda: observer.execute(LISTENERS).rowcount)
                monkeypatch.setattr(_channel, "_STATEMENT_SECONDS", 0.05)
                monkeypatch.setattr(_channel, "_LISTEN", "select pg_advisory_lock_shared(1)")
                await until(lambda: caplog.messages)

    asyncio.run(scenario())
    [warning] = caplog.messages
    assert "polls its queue until it can listen again" in warning


def test_engine_on_the_drivers_own_pool_polls(
    url: str, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "commitsend")
    with ConnectionPool(url, min_size=1, close_returns=True, open=True) as pool:
        options = {"poolclass": sqlalchemy.NullPool, "creator": pool.getconn}
        database = Database.sqlalchemy(sqlalchemy.create_engine("postgresql+psycopg://", **options))
        run_until(Consumer(name, print, database=database), lambda: "cannot listen" in caplog.text)
        with pool.connection() as connection:
            assert not connection.autocommit


@pytest.mark.parametrize(
    "listen", [None, "postgres://u:secret@127.0.0.1", AsyncDatabase.psycopg(""), Database.pymysql()]
)
def test_invalid_listen_is_rejected(listen: Any) -> None:
    with pytest.raises(TypeError, match=r"^listen must be [^@]* Hint: "):
        Consumer("c", print, database=Database.psycopg(""), listen=listen)


@pytest.mark.parametrize("library", ["psycopg2", "async-psycopg", "async-sqlalchemy-asyncpg"])
def test_given_connection_is_tested_gives_way_and_returns(
    library: str,
    url: str,
    observer: Any,
    name: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(_channel, "_IS_DIRECT", "select 1 where {:d} = 0")
    monkeypatch.setattr(_listener, "_PROBE_SECONDS", 120)
    monkeypatch.setattr(_listener, "_GIVE_WAY_SECONDS", 0.1)

    def listeners() -> set[int]:
        return {pid for (pid,) in observer.execute(LISTENERS)}

    async def scenario() -> None:
        async with AsyncExitStack() as stack:
            app = await open_application(stack, library, url)
            kind, handle = (AsyncConsumer, ignore) if app.is_async else (Consumer, blocking(ignore))
            async with kind(name, handle, database=app.database, listen=app.database):
                await until(listeners)
                for _ in range(2):
                    before = listeners()
                    _listener.give_way(OSError("FATAL:  sorry, too many clients already"))
                    await until(lambda old=before: (now := listeners()) and not now & old)

    asyncio.run(scenario())
    [warning] = caplog.messages
    assert "no connection left for listening" in warning

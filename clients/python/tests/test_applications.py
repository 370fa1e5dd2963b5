"""With every driver and ORM, the package uses the application's settings and changes none."""

import asyncio
import copy
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from datetime import timedelta
from typing import Any
from uuid import uuid4

import psycopg
import pymysql
import pytest
from applications import (
    LIBRARIES,
    MYSQL_LEVEL,
    POSTGRES_LEVEL,
    Application,
    Effect,
    open_application,
)
from memory import MILLISECOND, MemorySource, blocking, done, message
from test_queue import Store

import commitsend
from commitsend._drivers.bridge import entered
from commitsend.consumer import AsyncConsumer, Consumer, Database, ReceivedMessage
from commitsend.testing import AsyncTestOutbox, TestOutbox

Handler = Callable[[ReceivedMessage, Any], Awaitable[None]]
HOUR = timedelta(hours=1)


async def consume(app: Application, store: Store, handler: Handler, **options: Any) -> None:
    """Runs a consumer until its one message has an outcome."""
    store.fill(name := uuid4().hex, [message()])
    kind, function = (AsyncConsumer, handler) if app.is_async else (Consumer, blocking(handler))
    consumer = kind(
        name,
        function,
        database=app.database,
        initial_backoff=MILLISECOND,
        max_attempts=2,
        **options,
    )
    async with consumer, asyncio.timeout(120):
        while store.rows("1", "inbox_deferred", name):
            await asyncio.sleep(0.02)
    assert store.rows("error", "inbox_dead", name) == []


async def drain(app: Application, handler: Handler) -> None:
    """Enqueues as the code under test would, and delivers the message twice."""
    outbox = await done((AsyncTestOutbox.start if app.is_async else TestOutbox)(app.tx))
    outbox.subscribe(handler if app.is_async else blocking(handler), "t")
    await write(app, app.tx, "order")
    await app.call("enqueue", "t", 1)
    if app.has_sessions:
        await done(app.tx.commit())
    await done(outbox.drain(twice=True))


async def write(app: Application, tx: Any, note: str) -> None:
    """The application's service. It ignores `tx` if its library finds the connection."""
    tx = app.ambient() if app.ambient else tx
    if app.has_sessions:
        tx.add(Effect(note=note))
        await done(tx.commit())
    else:
        await app.query(tx, f"insert into effect (note) values ('{note}')")


def notes(store: Store) -> list[str]:
    return [note for (note,) in store.run("select note from effect order by id")]


async def level(app: Application, store: Store, tx: Any) -> str:
    if not app.is_mysql:
        return (await app.query(tx, "show transaction_isolation"))[0]
    # No variable shows the level of one transaction, but its reads do.
    before = await app.query(tx, "select n from counter")
    with pymysql.connect(**store.database, autocommit=True) as other:
        try:
            other.query("select n from counter for update nowait")
        except pymysql.OperationalError:
            return "serializable"
        other.query("update counter set n = n + 1")
    is_repeated = await app.query(tx, "select n from counter") == before
    return "repeatable read" if is_repeated else "read committed"


async def keeps_the_isolation_level(app: Application, store: Store) -> None:
    async def note_level(*arguments: Any) -> None:
        levels.append(await level(app, store, arguments[-1]))

    levels: list[str] = []
    await consume(app, store, note_level)
    is_awaited = app.is_async and not app.is_mysql
    await app.call("apply_once", "c", uuid4(), note_level if is_awaited else blocking(note_level))
    assert levels == [MYSQL_LEVEL if app.is_mysql else POSTGRES_LEVEL] * 2


async def handler_isolation_can_be_set(app: Application, store: Store) -> None:
    async def handler(_: ReceivedMessage, tx: Any) -> None:
        levels.append(await level(app, store, tx))

    async def closing(received: ReceivedMessage, delivery: Any) -> None:
        async with entered(delivery.transaction(), app.is_async) as tx:
            await handler(received, tx)

    levels: list[str] = []
    other = POSTGRES_LEVEL if app.is_mysql else MYSQL_LEVEL
    await consume(app, store, handler, isolation="SERIALIZABLE")
    await consume(app, store, closing, isolation=other, transactional=False)
    assert levels == ["serializable", other]


async def uses_the_applications_sessions(app: Application, store: Store) -> None:
    async def handler(_: ReceivedMessage, tx: Any) -> None:
        setting = "select @application" if app.is_mysql else "show application_name"
        [name] = await app.query(tx, setting)
        await write(app, tx, name + " {tenant} {expires}" * app.has_sessions)

    expected = "shop" + " acme False" * app.has_sessions
    async with app.rollback_fixture():
        await drain(app, handler)
        assert expected in await app.query(app.tx, "select note from effect")
    await consume(app, store, handler)
    assert notes(store) == [expected]


async def flushes_before_enqueue(app: Application, store: Store) -> None:
    """The changed row must be locked when the message takes its place in its key's order."""
    store.run("insert into effect (id, note) values (-1, 'placed')")
    for name, arguments, options in [
        ("enqueue", ["t", 1], {}),
        ("enqueue_many", [[commitsend.Message("t", 1)] * 2], {}),
        ("enqueue_once", ["t", 1], {"dedup_key": "k", "dedup_window": HOUR}),
        ("set_timer", ["n", "t", 1], {"after": HOUR}),
    ]:
        for autoflush in {True, not app.has_sessions}:
            async with app.rollback_fixture(autoflush=autoflush):
                if app.has_sessions:
                    (await done(app.tx.get(Effect, -1))).note = "paid"
                else:
                    await app.query(app.tx, "update effect set note = 'paid'")
                await app.call(name, *arguments, **options)
                assert store.run("select id from effect for update skip locked") == [], name
                assert autoflush or app.tx.dirty


async def kit_stays_inside_a_rollback_fixture(app: Application, store: Store) -> None:
    async def handler(_: ReceivedMessage, tx: Any) -> None:
        await write(app, tx, "invoice")

    modes = ["conditional_savepoint", "rollback_only", "create_savepoint"]
    for mode in modes if app.has_sessions else modes[:1]:
        async with app.rollback_fixture(join_transaction_mode=mode):
            await drain(app, handler)
            inside = await app.query(app.tx, "select note from effect order by id")
        assert inside == ["order", "invoice"]
        assert (notes(store), store.run("select 1 from outbox.message")) == ([], [])


async def leaves_its_arguments_unchanged(app: Application, store: Store) -> None:
    async def settings() -> object:
        postgres = "select name || setting from pg_settings where name !~ '^plpgsql'"
        mysql = "select concat(@@transaction_isolation, @@autocommit, @@sql_mode)"
        async with app.rollback_fixture():
            own = await app.query(app.tx, mysql if app.is_mysql else postgres)
        return own, app.has_sessions and repr(app.tx.session_factory)

    async def handler(_: ReceivedMessage, tx: Any) -> None:
        await write(app, tx, "invoice")

    before, given = await settings(), {"payload": {"id": uuid4()}, "headers": {"a": "b"}}
    passed = copy.deepcopy(given)
    async with app.rollback_fixture():
        await app.call("enqueue", "t", type="order.placed", **passed)
    await consume(app, store, handler, isolation="serializable")
    assert passed == given
    # A pool returns its connections in turn.
    assert [await settings() for _ in range(3)] == [before] * 3


async def injected_service_writes_once(app: Application, store: Store) -> None:
    async def handler(received: ReceivedMessage, tx: Any) -> None:
        await write(app, tx, f"attempt {received.attempt}")
        if received.attempt == 1:
            raise KeyError

    await consume(app, store, handler)
    assert notes(store) == ["attempt 2"]


async def conflict_dead_letters_nothing(app: Application, store: Store) -> None:
    async def handler(received: ReceivedMessage, tx: Any) -> None:
        attempts.append(received.attempt)
        await write(app, tx, "invoice")
        if len(attempts) <= 3:
            mysql = "signal sqlstate '40001' set mysql_errno = 1213"
            await app.query(
                tx, mysql if app.is_mysql else "do $$ begin raise sqlstate '40001'; end $$"
            )

    attempts: list[int] = []
    await consume(app, store, handler, isolation="serializable")
    assert (attempts, notes(store)) == ([1, 2, 2, 2], ["invoice"])


@pytest.fixture(scope="module")
def stores(new_database: Any, new_mysql: Any) -> Iterator[dict[bool, Store]]:
    """By whether it is MySQL. Each store's `database` is its address."""
    url, options = new_database(), new_mysql()
    with (
        psycopg.connect(url, autocommit=True) as postgres,
        pymysql.connect(**options, autocommit=True) as mysql,
    ):
        commitsend.migrate(mysql)
        mysql.query("create table effect (id int auto_increment primary key, note text)")
        mysql.query("create table counter as select 0 as n")
        yield {False: Store(postgres, url), True: Store(mysql, options)}


@pytest.mark.usefixtures("django_databases")
@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize(
    "scenario",
    [
        keeps_the_isolation_level,
        handler_isolation_can_be_set,
        uses_the_applications_sessions,
        flushes_before_enqueue,
        kit_stays_inside_a_rollback_fixture,
        leaves_its_arguments_unchanged,
        injected_service_writes_once,
        conflict_dead_letters_nothing,
    ],
)
def test_package(
    scenario: Callable[[Application, Store], Awaitable[None]],
    library: str,
    stores: dict[bool, Store],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def main() -> None:
        async with AsyncExitStack() as stack:
            await scenario(await open_application(stack, library, store.database), store)

    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "true")
    store = stores[library.startswith("mysql")]
    store.run("delete from effect")
    asyncio.run(main())


@pytest.mark.parametrize("isolation", ["read committed", "repeatable read", "serializable"])
@pytest.mark.parametrize("is_mysql", [False, True], ids=["postgres", "mysql"])
def test_competing_processes_apply_once_and_in_order(
    isolation: str, is_mysql: bool, stores: dict[bool, Store], name: str
) -> None:
    def handler(received: ReceivedMessage, tx: Any) -> None:
        Store(tx, None).run(f"insert into effect (note) values ('{received.payload.decode()}')")

    def is_done(source: MemorySource) -> bool:
        with turn:
            return source.is_acknowledged() and not store.rows("1", "inbox_deferred", name)

    store, turn = stores[is_mysql], threading.Lock()
    store.run("delete from effect")
    expected = [f"{key}{n}" for key in "abc" for n in range(6)]
    messages = [message(note.encode(), key=note[0].encode()) for note in expected]
    store.fill(name, messages[:3])
    database = Database.pymysql(**store.database) if is_mysql else Database.psycopg(store.database)
    options = {"handler": handler, "isolation": isolation, "max_attempts": 1}
    sources = [MemorySource(name, database, messages, is_done, **options) for _ in range(2)]
    with ThreadPoolExecutor() as pool:
        list(pool.map(MemorySource.run, sources))
    assert sorted(notes(store), key=lambda note: note[0]) == expected

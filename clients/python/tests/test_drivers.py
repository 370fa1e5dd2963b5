"""The same behaviour through every supported kind of connection."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from uuid import uuid4

import asyncpg
import psycopg
import psycopg2
import psycopg2.extras
import psycopg_pool
import pytest
import scenarios
import sqlalchemy
from django.db import DatabaseError
from django.db import connection as django_connection
from django.db import transaction as django_transaction
from memory import done
from psycopg.conninfo import conninfo_to_dict
from psycopg.rows import dict_row
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

import commitsend
from commitsend import Message, NoTransactionError, TransactionAbortedError, aio
from commitsend.testing import capture, pending_timer, pending_timer_async

DRIVER_ERRORS = (
    psycopg.Error,
    psycopg2.Error,
    asyncpg.PostgresError,
    sqlalchemy.exc.DBAPIError,
    DatabaseError,
)
KINDS = [
    "psycopg",
    "psycopg-client-cursor",
    "psycopg-raw-cursor",
    "psycopg-async",
    "psycopg2",
    "asyncpg",
    "asyncpg-pool",
    "sqlalchemy-connection-psycopg",
    "sqlalchemy-session-psycopg",
    "sqlalchemy-session-psycopg2",
    "sqlalchemy-scoped-psycopg",
    "sqlalchemy-async-connection-asyncpg",
    "sqlalchemy-async-session-asyncpg",
    "sqlalchemy-async-session-psycopg",
    "django",
]


async def enter(stack, manager):
    if hasattr(manager, "__aenter__"):
        return await stack.enter_async_context(manager)
    return stack.enter_context(manager)


def asyncpg_options(url):
    options = conninfo_to_dict(url)
    options["database"] = options.pop("dbname")
    options["ssl"] = options.pop("sslmode", None)
    return options


async def connect(stack, kind, url, autocommit):
    """Returns a connection, a function that begins a transaction, and one that runs SQL."""
    if kind == "django":
        return django_connection, django_transaction.atomic, django_connection.cursor().execute
    if kind == "psycopg2":
        tx = psycopg2.connect(url, cursor_factory=psycopg2.extras.RealDictCursor)
        stack.callback(tx.close)
        tx.autocommit = autocommit
        return tx, lambda: tx, tx.cursor().execute
    if kind.startswith("psycopg"):
        cls = psycopg.AsyncConnection if "async" in kind else psycopg.Connection
        cursors = {
            "psycopg-client-cursor": psycopg.ClientCursor,
            "psycopg-raw-cursor": psycopg.RawCursor,
        }
        options = {"row_factory": dict_row, "cursor_factory": cursors.get(kind)}
        tx = await done(cls.connect(url, autocommit=autocommit, **options))
        stack.push_async_callback(lambda: done(tx.close()))
        return tx, tx.transaction, tx.execute
    if kind == "asyncpg":
        tx = await asyncpg.connect(**asyncpg_options(url), statement_cache_size=0)
        stack.push_async_callback(tx.close)
        return tx, tx.transaction, tx.execute
    if kind == "asyncpg-pool":
        pool = await enter(stack, asyncpg.create_pool(**asyncpg_options(url), min_size=1))
        tx = await enter(stack, pool.acquire())
        return tx, tx.transaction, tx.execute
    driver = kind.rpartition("-")[2]
    engine = (create_async_engine if "-async-" in kind else sqlalchemy.create_engine)(
        f"postgresql+{driver}://",
        connect_args=asyncpg_options(url) if driver == "asyncpg" else conninfo_to_dict(url),
        isolation_level="AUTOCOMMIT" if autocommit else "READ COMMITTED",
    )
    stack.push_async_callback(lambda: done(engine.dispose()))
    if "connection" in kind:
        tx = await enter(stack, engine.connect())
    elif "scoped" in kind:
        tx = orm.scoped_session(orm.sessionmaker(engine))
        stack.callback(tx.remove)
    else:
        tx = await enter(stack, (AsyncSession if "-async-" in kind else orm.Session)(engine))
    return tx, tx.begin, lambda sql: tx.execute(sqlalchemy.text(sql))


@pytest.fixture(params=KINDS)
def run(request, url, django_databases, monkeypatch):
    """Runs `scenario(db)`, where `db` has awaitable functions for blocking drivers too."""
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "true")
    is_async = "async" in request.param

    @asynccontextmanager
    async def entered(manager):
        async with AsyncExitStack() as stack:
            if is_async:
                yield await stack.enter_async_context(manager)
            else:
                yield stack.enter_context(manager)

    async def main(scenario, autocommit):
        async with AsyncExitStack() as stack:
            tx, begin, execute = await connect(stack, request.param, url, autocommit)

            def api(name):
                if name == "pending_timer":
                    function = pending_timer_async if is_async else pending_timer
                else:
                    function = getattr(aio if is_async else commitsend, name)
                return lambda *args, **options: done(function(tx, *args, **options))

            def apply_once(consumer, id, sql, swallow=False):
                def handler(_):
                    with suppress(Exception if swallow else ()):
                        execute(sql)

                async def async_handler(_):
                    with suppress(Exception if swallow else ()):
                        await execute(sql)

                return api("apply_once")(consumer, id, async_handler if is_async else handler)

            await scenario(
                SimpleNamespace(
                    enqueue=api("enqueue"),
                    enqueue_many=api("enqueue_many"),
                    accept=api("accept"),
                    apply_once=apply_once,
                    call=lambda name, *args, **options: api(name)(*args, **options),
                    execute=lambda sql: done(execute(sql)),
                    transaction=lambda: entered(begin()),
                    capture=lambda: entered(capture(tx)),
                )
            )
        django_databases.close_all()

    return lambda scenario, autocommit=False: asyncio.run(main(scenario, autocommit))


def test_message_commits_and_rolls_back_with_the_transaction(run, observer):
    async def scenario(db):
        with capture(observer) as committed:
            async with db.capture() as seen:
                with suppress(KeyError):
                    async with db.transaction():
                        await db.enqueue("lost", {})
                        raise KeyError
                async with db.transaction():
                    with capture(observer) as early:
                        async with db.capture() as uncommitted:
                            id = await db.enqueue("orders", {"z": "é%s", "a": 1}, key=42)
        assert early == []
        assert committed == seen == uncommitted
        assert [(m.id, m.topic, m.key, m.payload, m.content_type) for m in committed] == [
            (id, "orders", "42", '{"z":"é%s","a":1}'.encode(), "application/json")
        ]

    run(scenario)


@pytest.mark.parametrize("batch", [False, True])
def test_every_option_is_stored(run, observer, batch):
    at, own_id = datetime(2100, 1, 2, 3, 4, 5, 6, UTC), uuid4()
    hour = timedelta(hours=1)
    arguments = [
        (b"\0\xff\\", {"key": b"\xff", "deliver_after": at, "expires_at": at + hour, "id": own_id}),
        ("'a'", {"key": 'NULL,"{', "headers": {"x": '"é\\'}, "delay": hour}),
        (None, {"key": own_id, "tombstone": True, "expires_in": hour}),
        ("{ }", {"content_type": "application/json"}),
    ]

    async def scenario(db):
        before = observer.execute("select clock_timestamp()").fetchone()[0]
        async with db.transaction(), db.capture() as sent:
            if batch:
                ids = await db.enqueue_many(Message("t", p, **o) for p, o in arguments)
            else:
                ids = [await db.enqueue("t", p, **o) for p, o in arguments]
        after = observer.execute("select clock_timestamp()").fetchone()[0]
        assert [m.id for m in sent] == ids
        assert [(m.payload, m.content_type, m.key, m.headers) for m in sent] == [
            (b"\0\xff\\", "application/octet-stream", "/w==", {"outbox-key-encoding": "base64"}),
            (b"'a'", "text/plain; charset=utf-8", 'NULL,"{', {"x": '"é\\'}),
            (b"", "application/octet-stream", str(own_id), {"outbox-tombstone": "true"}),
            (b"{ }", "application/json", None, {}),
        ]
        assert (sent[0].id, sent[0].deliver_after, sent[0].expires_at) == (own_id, at, at + hour)
        assert before <= sent[1].deliver_after - hour <= after
        assert before <= sent[2].expires_at - hour <= after
        assert [m.tombstone for m in sent] == [False, False, True, False]

    run(scenario)


def test_batches_without_options_keep_their_order(run):
    async def scenario(db):
        async with db.transaction(), db.capture() as sent:
            assert await db.enqueue_many([]) == []
            ids = await db.enqueue_many([Message("t", n) for n in range(50)])
        assert [(m.id, m.json()) for m in sent] == list(zip(ids, range(50), strict=True))

    run(scenario)


def test_autocommit_is_rejected_unless_allowed(run, observer, name):
    async def scenario(db):
        with capture(observer) as sent:
            with pytest.raises(NoTransactionError, match="allow_autocommit=True"):
                await db.enqueue("t", 1)
            with pytest.raises(NoTransactionError):
                await db.accept(name, uuid4())
            await db.enqueue("t", 2, allow_autocommit=True)
        assert [m.json() for m in sent] == [2]

    run(scenario, autocommit=True)


def test_setup_errors_keep_their_type_and_get_a_hint(run):
    async def failure(db, role, **options):
        async def attempt():
            async with db.transaction():
                await db.execute(f"set local role {role}")
                await db.enqueue(**{"topic": "t", "payload": 1, **options})

        with pytest.raises(DRIVER_ERRORS) as caught:
            await attempt()
        return str(caught.value), "".join(getattr(caught.value, "__notes__", []))

    async def scenario(db):
        odd = 'a"b %s :c $1 {}'
        text, hint = await failure(db, "none", schema=odd)
        assert f'schema "{odd}" does not exist' in text
        assert "outbox init" in hint
        assert "commitsend.migrate" in hint
        text, hint = await failure(db, "pg_monitor")
        assert "permission denied" in text
        assert "grant outbox_writer" in hint
        text, hint = await failure(db, "outbox_writer", topic="no spaces")
        assert "topic" in text
        assert hint == ""

    run(scenario)


def test_inbox_applies_a_message_once(run, effects, name):
    async def scenario(db):
        id, insert = uuid4(), "insert into effect (note) values ('applied')"
        with pytest.raises(Exception, match="division by zero"):
            await db.apply_once(name, id, "select 1/0")
        with pytest.raises(TransactionAbortedError):
            await db.apply_once(name, id, "select 1/0", swallow=True)
        assert await db.apply_once(name, id, insert) is True
        assert await db.apply_once(name, str(id), insert) is False
        assert effects() == ["applied"]
        async with db.transaction():
            assert await db.accept(name, id) is False
            assert await db.accept(f"{name}-2", id) is True
            assert await db.apply_once(name, uuid4(), insert) is True
            assert effects() == ["applied"]
        assert effects() == ["applied", "applied"]

    run(scenario)


@pytest.mark.parametrize("sql", ["rollback", "commit"])
def test_apply_once_raises_if_the_handler_ends_the_transaction(run, name, sql):
    async def scenario(db):
        with pytest.raises(TransactionAbortedError):
            await db.apply_once(name, uuid4(), sql)

    run(scenario)


@pytest.mark.parametrize("sql", ["rollback", "commit"])
def test_enqueue_never_commits_by_itself_after_the_transaction_ends_in_sql(run, observer, sql):
    async def scenario(db):
        with capture(observer) as sent, suppress(KeyError):
            async with db.transaction():
                await db.execute(sql)
                # psycopg 3 begins another transaction, which the block then rolls back.
                with suppress(NoTransactionError):
                    await db.enqueue("t", 1)
                raise KeyError
        assert sent == []

    run(scenario)


def test_enqueue_raises_in_an_aborted_transaction(run):
    async def attempt(db):
        async with db.transaction():
            with suppress(*DRIVER_ERRORS):
                await db.execute("select 1/0")
            await db.enqueue("t", 1)

    async def scenario(db):
        with pytest.raises(DRIVER_ERRORS, match="aborted"):
            await attempt(db)

    run(scenario)


def test_enqueue_that_waits_behind_a_rollback_is_rejected(url, observer):
    async def main():
        async with await psycopg.AsyncConnection.connect(url, autocommit=True) as connection:
            await connection.execute("begin")
            # Both tasks queue for the lock while the transaction is still open.
            async with connection.lock:
                rollback = asyncio.create_task(connection.execute("rollback"))
                enqueue = asyncio.create_task(aio.enqueue(connection, "t", 1))
                await asyncio.sleep(0)
            await rollback
            await enqueue

    with capture(observer) as sent, pytest.raises(NoTransactionError):
        asyncio.run(main())
    assert sent == []


def test_psycopg_transaction_is_rejected_after_its_block(url):
    with psycopg.connect(url) as connection:
        with connection.transaction() as ended:
            commitsend.enqueue(ended, "t", 1)
        with pytest.raises(NoTransactionError):
            commitsend.enqueue(ended, "t", 2)
        with connection.transaction(), pytest.raises(NoTransactionError):
            commitsend.enqueue(ended, "t", 3)


def test_psycopg2_block_is_a_transaction_despite_autocommit(url, observer, name):
    with capture(observer) as sent, closing(psycopg2.connect(url)) as connection:
        connection.autocommit = True
        with suppress(KeyError), connection, connection.cursor() as cursor:
            commitsend.enqueue(cursor, "t", 1)
            raise KeyError
        assert commitsend.apply_once(
            connection, name, uuid4(), lambda tx: commitsend.enqueue(tx, "t", 2)
        )
        assert connection.autocommit
    assert [m.json() for m in sent] == [2]


@pytest.mark.parametrize("event", ["after_commit", "after_rollback"])
def test_session_listener_cannot_enqueue_after_the_transaction(engine, event):
    with orm.Session(engine) as session:
        session.connection()
        sqlalchemy.event.listen(
            session, event, lambda _: commitsend.enqueue(session, "t", 1), once=True
        )
        with pytest.raises(sqlalchemy.exc.InvalidRequestError):
            getattr(session, event.removeprefix("after_"))()


def test_pools_engines_and_the_wrong_module_are_rejected(url, engine, observer):
    for pool in (engine, psycopg_pool.ConnectionPool(url, open=False)):
        with pytest.raises(TypeError, match="not a pool or an engine"):
            commitsend.enqueue(pool, "t", 1)
    with pytest.raises(TypeError, match=r"use commitsend\.aio"):
        commitsend.enqueue(AsyncSession(), "t", 1)
    with pytest.raises(TypeError, match="not asynchronous"):
        asyncio.run(aio.enqueue(observer, "t", 1))


def test_psycopg_cursor_and_transaction_stand_for_their_connection(observer):
    with capture(observer) as sent, observer.transaction() as tx, observer.cursor() as cursor:
        commitsend.enqueue(tx, "t", 1)
        commitsend.enqueue(cursor, "t", 2)
    assert [m.json() for m in sent] == [1, 2]


def test_handler_that_did_not_apply_the_message_is_not_recorded(observer, name):
    async def never_awaited(_):
        pass

    def rolls_back(_):
        raise psycopg.Rollback

    id = uuid4()
    with pytest.raises(TypeError, match="coroutine"):
        commitsend.apply_once(observer, name, id, never_awaited)
    with pytest.raises(TransactionAbortedError):
        commitsend.apply_once(observer, name, id, rolls_back)
    assert commitsend.apply_once(observer, name, id, lambda _: None)


def test_session_is_flushed_first_and_flush_listeners_can_enqueue(engine, observer):
    class Base(orm.DeclarativeBase):
        pass

    class Effect(Base):
        __tablename__ = "effect"
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)

    with capture(observer) as sent, orm.Session(engine) as session, session.begin():
        sqlalchemy.event.listen(
            session, "after_flush", lambda session, _: commitsend.enqueue(session, "flushed", 1)
        )
        session.add(Effect())
        commitsend.enqueue(session, "explicit", 2)
    assert [m.topic for m in sent] == ["flushed", "explicit"]


def test_timers_enqueue_once_and_erase(run):
    async def scenario(db):
        async with db.transaction():
            await scenarios.timers(db.call)
            await scenarios.once_and_erase(db.call)

    run(scenario)


def test_timer_needs_a_transaction_and_rolls_back_with_it(run, observer, name):
    async def outside(db):
        with pytest.raises(NoTransactionError, match=r"^cancel_timer .*allow_autocommit"):
            await db.call("cancel_timer", name)
        await db.call("set_timer", name, "t", 1, at=scenarios.AT, allow_autocommit=True)

    async def inside(db):
        with suppress(KeyError):
            async with db.transaction():
                assert await db.call("cancel_timer", name)
                with pytest.raises(DRIVER_ERRORS, match="Atlantis"):
                    await db.call("set_timer", name, "t", 2, cron="@daily", time_zone="Atlantis")
                raise KeyError

    run(outside, autocommit=True)
    run(inside)
    assert pending_timer(observer, name).json() == 1


@pytest.mark.parametrize("run", ["psycopg", "psycopg2", "asyncpg"], indirect=True)
def test_only_the_store_limits_the_payload(run):
    payload = bytes(range(256)) * (1 << 13)

    async def scenario(db):
        with suppress(KeyError):
            async with db.transaction():
                await db.execute("select outbox.set_payload_limit(2097152)")
                async with db.capture() as sent:
                    await db.enqueue("t", payload)
                with pytest.raises(DRIVER_ERRORS, match="2097153"):
                    await db.enqueue("t", payload + b"!")
                raise KeyError
        assert [m.payload == payload for m in sent] == [True]

    run(scenario)


@pytest.mark.parametrize(
    ("function", "arguments", "options", "error"),
    [
        ("set_timer", ["n", "t", 1], {}, "exactly one of"),
        ("set_timer", ["n", "t", 1], {"at": scenarios.AT, "cron": "@daily"}, "exactly one of"),
        ("set_timer", ["n", "t", 1], {"after": 5}, "after must be a timedelta"),
        ("set_timer", ["n", "t", 1], {"cron": "@daily", "delay": scenarios.HOUR}, "'delay'"),
        ("cancel_timer", [42], {}, "name must be a str"),
        ("enqueue_once", ["t", 1], {"dedup_key": "k", "dedup_window": 5}, "must be a timedelta"),
        ("erase", [], {"keys": "42"}, "keys must be a list"),
        ("erase", [], {"headers": {"user": "42"}}, "'user' must be a list"),
        ("erase", [], {"keys": [1], "topic": "t"}, "'topic'"),
    ],
)
def test_invalid_argument_never_reaches_the_database(observer, function, arguments, options, error):
    with pytest.raises((TypeError, ValueError), match=error):
        getattr(commitsend, function)(observer, *arguments, **options)

"""The consumer that the shared scenarios run. `../../conformance/README.md` describes it."""

import asyncio
import json
import logging
import os
import signal
import threading
import time
from base64 import b64encode
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from functools import partial
from importlib import import_module
from queue import Empty, LifoQueue
from typing import Any
from urllib.parse import unquote, urlsplit

from opentelemetry import metrics
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader, Sum

from commitsend import aio, enqueue
from commitsend.consumer import (
    AsyncConsumer,
    AsyncDatabase,
    Consumer,
    Database,
    DeadLetter,
    Handlers,
    Permanent,
    ReceivedMessage,
    RetryAfter,
    Unavailable,
    cancellation,
)

ENV = os.environ
URL, BROKER = ENV["DATABASE_URL"], ENV["BROKER_URL"]
IS_MYSQL, IS_KAFKA = URL.startswith("mysql:"), BROKER.startswith("kafka")
IS_ASYNC = ENV.get("VARIANT") == "asyncio"
# Only SQLAlchemy has a pool.
HAS_POOL = "POOL_SIZE" in ENV
POOL = {"pool_size": int(ENV["POOL_SIZE"]), "max_overflow": 0} if HAS_POOL else {}
ENGINE_URL = ("mysql+asyncmy:" if IS_MYSQL else "postgresql+psycopg:") + URL.partition(":")[2]
# The asyncio variant covers each of its three libraries.
IS_ASYNCPG = IS_ASYNC and not (BROKER.startswith("amqp") or IS_MYSQL or HAS_POOL)
TYPES = ("uuid", "text", "bytea", "bytea", "int", "boolean", "text")
TRANSACTION = ENV.get("TRANSACTION")
POLL_SECONDS = 0.02
# The second pool, for TRANSACTION=none.
SLOTS, ASYNC_SLOTS = threading.Semaphore(2), asyncio.Semaphore(2)
IDLE: LifoQueue[Any] = LifoQueue()

Execute = Callable[..., Awaitable[Any]]


def say(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def placeholder(number: int, type: str) -> str:
    return "%s" if IS_MYSQL else f"${number}::{type}" if IS_ASYNCPG else f"%s::{type}"


async def sleep(seconds: float) -> None:
    if IS_ASYNC:
        await asyncio.sleep(seconds)
    elif cancellation().wait(seconds):
        raise InterruptedError("the handler was cancelled")


async def call_api(message: ReceivedMessage) -> None:
    say(f"handler {message.id}")
    say(f"type {message.id} {message.type}")
    steps: dict[str, Any] = {}
    with suppress(ValueError, TypeError, RecursionError):
        steps = {**json.loads(message.payload)}
    try:
        if "sleep_ms" in steps:
            await sleep(steps["sleep_ms"] / 1000)
        while "wait_for" in steps and not os.path.exists(steps["wait_for"]):
            await sleep(POLL_SECONDS)
    except InterruptedError, asyncio.CancelledError:
        say(f"cancelled {message.id}")
        raise
    finally:
        say(f"end {message.id}")


async def follow_up(message: ReceivedMessage, tx: Any) -> None:
    arguments = "follow-up", {"follows": True}
    options: dict[str, Any] = {"key": "follow-up", "headers": dict(message.headers)}
    if not IS_ASYNC:
        enqueue(tx, *arguments, **options)
    elif IS_MYSQL:
        await tx.run_sync(enqueue, *arguments, **options)
    else:
        await aio.enqueue(tx, *arguments, **options)


async def apply(message: ReceivedMessage, tx: Any = None) -> None:
    execute: Execute = execute_in_autocommit if tx is None else partial(execute_in, tx)
    x = message.headers.get("x")
    places = [placeholder(number, type) for number, type in enumerate(TYPES, 1)]
    payload: bytes | str = message.payload
    if IS_MYSQL:  # asyncmy 0.3.0 sends bytes as hex, and corrupts a statement of 32 MiB.
        places[3], payload = "from_base64(%s)", b64encode(message.payload).decode()
    result = await execute(
        f"select apply({', '.join(places)})",
        str(message.id),
        message.topic,
        message.key,
        payload,
        message.attempt,
        message.tombstone,
        x and x.replace("\0", ""),
    )
    action, _, argument = result.partition(" ")
    if action in ("sql", "sql-fail"):
        for statement in argument.split(";;"):
            await execute(statement)
    match action:
        case "fail" | "sql-fail":
            raise RuntimeError("the scenario asked for a failure")
        case "fail-with":
            raise RuntimeError(f"{argument}\0")
        case "permanent":
            raise Permanent("the scenario asked for a permanent failure")
        case "unavailable":
            raise Unavailable("the scenario asked for an outage")
        case "retry-after":
            raise RetryAfter(timedelta(milliseconds=int(argument)))
        case "follow-up":
            await follow_up(message, tx)
        case "swallow":
            with suppress(Exception):
                await execute("select 1/0")
        case "mistake":
            await execute(f"select {placeholder(1, 'int')}", 1, 2)
        case "hang" if IS_ASYNC:
            for _ in range(3600):
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(1)
        case "hang":
            time.sleep(3600)
        case "crash":
            os.kill(os.getpid(), signal.SIGKILL)


async def execute_in(tx: Any, sql: str, *params: object) -> Any:
    if IS_ASYNCPG:
        return await tx.fetchval(sql, *params)
    if not IS_ASYNC:
        with (tx.connection().connection if HAS_POOL else tx).cursor() as cursor:
            cursor.execute(sql, params or None)
            return cursor.description and cursor.fetchone()[0]
    if not hasattr(tx, "cursor"):  # SQLAlchemy's session.
        result = await (await tx.connection()).exec_driver_sql(sql, params)
        return result.returns_rows and result.scalar()
    async with tx.cursor() as cursor:
        await cursor.execute(sql, params or None)
        return cursor.description and (await cursor.fetchone())[0]


async def execute_in_autocommit(sql: str, *params: object) -> Any:
    async with entered(ASYNC_SLOTS if IS_ASYNC else SLOTS):
        try:
            connection = IDLE.get_nowait()
        except Empty:
            connection = await connect() if IS_ASYNC else connect()
        result = await execute_in(connection, sql, *params)
        IDLE.put(connection)
        return result


def connect() -> Any:
    if IS_MYSQL:
        library = import_module("asyncmy" if IS_ASYNC else "pymysql")
        return library.connect(**mysql_options(), autocommit=True)
    if IS_ASYNCPG:
        return import_module("asyncpg").connect(URL, statement_cache_size=0)
    library = import_module("psycopg")
    kind = library.AsyncConnection if IS_ASYNC else library.Connection
    return kind.connect(URL, autocommit=True, prepare_threshold=None)


def mysql_options() -> dict[str, Any]:
    url = urlsplit(URL)
    return {
        "host": url.hostname,
        "port": url.port,
        "user": unquote(url.username or ""),
        "password": unquote(url.password or ""),
        "database": url.path[1:],
    }


@asynccontextmanager
async def entered(manager: Any) -> AsyncIterator[Any]:
    if IS_ASYNC:
        async with manager as value:
            yield value
    else:
        with manager as value:
            yield value


async def handle_all(messages: list[ReceivedMessage], given: Any) -> None:
    """`given` is the transaction, or else the delivery."""
    for message in messages:
        await call_api(message)
        if TRANSACTION == "none":
            await apply(message)
        elif TRANSACTION is None:
            await apply(message, given)
    if TRANSACTION == "closing":
        async with entered(given.transaction()) as tx:
            for message in messages:
                await apply(message, tx)


def handler_options() -> dict[str, Any]:
    table = Handlers()
    for name in ENV["TYPES"].split(",") if "TYPES" in ENV else ():
        table.on(name, bytes)(lambda _, given, message: handle_all([message], given))

    async def handle(message: ReceivedMessage, given: Any) -> None:
        await (table(message, given) if "TYPES" in ENV else handle_all([message], given))

    async def handle_batch(messages: list[ReceivedMessage], given: Any) -> None:
        say(f"batch {len(messages)}")
        if TRANSACTION == "closing":
            await handle_all(messages, given)
        else:
            for message in messages:
                await handle(message, given)

    if size := ENV.get("BATCH_SIZE"):
        return {"batch_handler": for_variant(handle_batch), "batch_size": int(size)}
    return {"handler": for_variant(handle)}


def for_variant(function: Callable[..., Any]) -> object:
    def blocking(*arguments: object) -> None:
        with suppress(StopIteration):  # Nothing in it suspends.
            function(*arguments).send(None)

    return function if IS_ASYNC else blocking


async def on_dead_letter(letter: DeadLetter) -> None:
    say(f"dead {letter.message.id} {letter.attempts}")


def listen() -> object:
    value = ENV.get("LISTEN", "true")
    if value in ("true", "false"):
        return value == "true"
    return AsyncDatabase.psycopg(value) if IS_ASYNC else Database.psycopg2(value)


def options() -> dict[str, Any]:
    backoff = timedelta(milliseconds=int(ENV["BACKOFF_MS"]))
    kafka_config: dict[str, object] = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500}
    if ENV.get("START") == "now":
        kafka_config["auto.offset.reset"] = "latest"
    source = ENV.get("SOURCE", "")
    connections = TRANSACTION and ENV.get("CONNECTIONS")
    return {
        **handler_options(),
        "transactional": TRANSACTION is None,
        "connections": int(connections) if connections else None,
        "listen": listen(),
        "on_dead_letter": for_variant(on_dead_letter),
        **({"on_unknown_type": ENV["ON_UNKNOWN_TYPE"]} if "ON_UNKNOWN_TYPE" in ENV else {}),
        "shutdown_timeout": timedelta(milliseconds=int(ENV.get("SHUTDOWN_TIMEOUT_MS", 10_000))),
        "name": ENV["CONSUMER"],
        "broker": BROKER,
        "source": source.split(",") if IS_KAFKA else source or (),
        "workers": int(ENV["WORKERS"]),
        "max_attempts": int(ENV["MAX_ATTEMPTS"]),
        "max_pending": int(ENV["MAX_PENDING"]),
        "on_dead": ENV["ON_DEAD"],
        "initial_backoff": backoff,
        "max_backoff": backoff,
        "handler_timeout": timedelta(milliseconds=int(ENV["HANDLER_TIMEOUT_MS"])),
        "report_interval": timedelta(milliseconds=200),
        "id_header": ENV.get("ID_HEADER"),
        "instance": ENV.get("INSTANCE"),
        "client_config": kafka_config if IS_KAFKA else None,
    }


def watch(consumer: Consumer | AsyncConsumer) -> None:
    def run() -> None:
        last = None
        while True:
            if (health := consumer.health()) != last:
                say(f"health {health}")
                last = health
            time.sleep(0.05)

    threading.Thread(target=run, daemon=True).start()


def run() -> None:
    database: Database[Any]
    if HAS_POOL:
        from sqlalchemy import create_engine

        database = Database.sqlalchemy(create_engine(ENGINE_URL, **POOL))
    else:
        database = Database.pymysql(**mysql_options()) if IS_MYSQL else Database.psycopg(URL)
    consumer = Consumer(database=database, **options())
    watch(consumer)
    consumer.run()


async def run_async() -> None:
    database: AsyncDatabase[Any]
    engine = None
    if IS_MYSQL or HAS_POOL:
        from sqlalchemy.ext.asyncio import create_async_engine

        engine = create_async_engine(ENGINE_URL, **POOL)
        database = AsyncDatabase.sqlalchemy(engine)
    else:
        database = AsyncDatabase.asyncpg(URL) if IS_ASYNCPG else AsyncDatabase.psycopg(URL)
    consumer = AsyncConsumer(database=database, **options())
    watch(consumer)
    await consumer.run()
    if engine is not None:
        await engine.dispose()


logging.basicConfig(format="%(message)s")
logging.getLogger("commitsend").setLevel(logging.INFO)
reader = InMemoryMetricReader()
metrics.set_meter_provider(MeterProvider([reader]))
if IS_ASYNC:
    asyncio.run(run_async())
else:
    run()
data = reader.get_metrics_data()
for resource in data.resource_metrics if data else ():
    for scope in resource.scope_metrics:
        for metric in scope.metrics:
            if isinstance(metric.data, Sum):
                say(f"metric {metric.name} {sum(one.value for one in metric.data.data_points)}")

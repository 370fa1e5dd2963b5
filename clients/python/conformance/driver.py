"""The consumer that the shared scenarios run."""

import os
from contextlib import suppress
from datetime import timedelta
from typing import Any

import psycopg

from commitsend.consumer import Consumer, Database, Permanent, ReceivedMessage

APPLY = "select apply(%s::uuid, %s::text, %s::bytea, %s::bytea, %s::int, %s::boolean, %s::text)"


def handle(message: ReceivedMessage, tx: psycopg.Connection[Any]) -> None:
    x = message.headers.get("x")
    params = (
        message.id,
        message.topic,
        message.key,
        message.payload,
        message.attempt,
        message.tombstone,
        x and x.replace("\0", ""),
    )
    match tx.execute(APPLY, params).fetchall()[0][0]:
        case "fail":
            raise RuntimeError("the scenario asked for a failure")
        case "permanent":
            raise Permanent("the scenario asked for a permanent failure")
        case "swallow":
            with suppress(psycopg.errors.DivisionByZero):
                tx.execute("select 1/0")


broker = os.environ["BROKER_URL"]
kafka_config = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500}
Consumer(
    os.environ["CONSUMER"],
    handle,
    broker=broker,
    source=os.environ["SOURCE"],
    database=Database.psycopg(os.environ["DATABASE_URL"]),
    max_attempts=3,
    initial_backoff=timedelta(milliseconds=50),
    report_interval=timedelta(milliseconds=200),
    id_header=os.environ.get("ID_HEADER"),
    client_config=kafka_config if broker.startswith("kafka") else None,
).run()

"""Adds each order to its customer's account exactly once, from Python.

    pip install -r requirements.txt
    psql postgres://owner@localhost/shop -f ../consumer.sql
    DATABASE_URL=postgres://billing@localhost/shop BROKER=localhost:9092 python consume.py

The message's id and its effect are committed together. Whatever ends this program, the record is delivered again, and
`outbox.accept` says whether it was applied. So it ends when its database is away, for its supervisor to start it again.
"""

import json
import logging
import os
import signal
import time

import psycopg
from confluent_kafka import Consumer, KafkaError, KafkaException
from psycopg.types.json import Jsonb

NAME = "billing"  # in the inbox, and as a group of the broker
ATTEMPTS = 5  # then a record becomes a dead letter, and the next one has its turn
REMEMBERED = "14 days"  # must be longer than the broker keeps records


def apply(db, order):
    """The effect. What is written through `db` counts once; a mail or a call might be repeated."""
    db.execute(
        "insert into account as a values (%s, 1, %s) on conflict (customer) do update"
        " set orders = a.orders + 1, total_cents = a.total_cents + excluded.total_cents",
        (order["customer"], order["amount_cents"]),
    )


def handle(db, record):
    # A header can be null or hold any bytes, but PostgreSQL stores only UTF-8 without NUL.
    headers = {name: (value or b"").decode(errors="replace").replace("\0", "\ufffd")
               for name, value in record.headers() or []}
    for attempt in range(1, ATTEMPTS + 1):
        try:
            if headers.get("ce_type") != "order.placed":
                raise ValueError(f"no handler for event type {headers.get('ce_type')!r}")
            with db.transaction():
                if db.execute("select outbox.accept(%s, %s)", (NAME, headers["ce_id"])).fetchone()[0]:
                    apply(db, json.loads(record.value()))
            return
        except Exception as error:
            if db.closed:
                raise  # The record is not to blame.
            logging.warning("offset %d, attempt %d: %r", record.offset(), attempt, error)
            # The same would happen again to what cannot be read.
            if attempt == ATTEMPTS or isinstance(error, (ValueError, KeyError, TypeError, psycopg.DataError)):
                give_up(db, record, headers, attempt, error)
                return
            time.sleep(0.1 * 4**attempt)


def give_up(db, record, headers, attempts, error):
    """Keeps the record for `outbox dead letters`, which can put it back."""
    own = {name: value for name, value in headers.items() if name == "ce_type" or not name.startswith("ce_")}
    content_type = own.pop("content-type", None)
    db.execute(
        'insert into outbox.inbox_dead (consumer, message_id, topic, partition, "offset", key, payload,'
        " content_type, headers, attempts, error) values (%s,"
        " substring(%s::text from '^[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$')::uuid,"
        " %s, %s, %s, %s, %s, %s, %s, %s, %s)"
        " on conflict on constraint inbox_dead_record do update"
        " set attempts = excluded.attempts, error = excluded.error, dead_at = now()",
        (NAME, headers.get("ce_id"), record.topic(), record.partition(), record.offset(), record.key(),
         record.value() or b"", content_type, Jsonb(own), attempts, repr(error)),
    )


def forget_old_ids(db):
    db.execute("delete from outbox.inbox where consumer = %s and accepted_at < now() - %s::interval",
               (NAME, REMEMBERED))


def main():
    stopped = []
    signal.signal(signal.SIGTERM, lambda *_: stopped.append(True))
    db = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
    consumer = Consumer({
        "bootstrap.servers": os.environ["BROKER"],
        "group.id": NAME,
        "auto.offset.reset": "earliest",
        "session.timeout.ms": 10_000,  # then others go on for one that has crashed
        # Offsets are committed in the background, but only of records that were handled.
        "enable.auto.offset.store": False,
    })
    consumer.subscribe(["orders"])
    pruned_at = float("-inf")
    while not stopped:
        if time.monotonic() - pruned_at > 3600:
            forget_old_ids(db)
            pruned_at = time.monotonic()
        record = consumer.poll(1)
        if record is None:
            continue
        if record.error():
            if record.error().code() == KafkaError.UNKNOWN_TOPIC_OR_PART:
                continue  # The first message makes the topic.
            raise KafkaException(record.error())
        handle(db, record)
        consumer.store_offsets(record)
    consumer.close()


if __name__ == "__main__":
    main()

"""A message keeps its event type, however it is routed, retried or redriven."""

import json
import uuid

from brokers import Kafka, Record, record
from scenario import ON_BROKERS, on, redrive, repair, with_attributes


def types(consumer) -> dict[str, set[str]]:
    """The types that the handler saw, by message id."""
    seen: dict[str, set[str]] = {}
    for line in consumer.lines("type"):
        message_id, event_type = line.split(" ", 1)
        seen.setdefault(message_id, set()).add(event_type)
    return seen


@on(brokers=ON_BROKERS)
def test_type_survives_formats_renaming_and_retries(db, broker, consume):
    prefix = "ce_" if isinstance(broker, Kafka) else "cloudEvents:"
    renamed = {f"{prefix}topic": "orders"}
    cases = []
    for headers, expected in [
        ({f"{prefix}type": broker.source}, broker.source),
        ({f"{prefix}type": ""}, broker.source),
        ({f"{prefix}type": "order.paid"}, "order.paid"),
        # The raw format keeps the message's own header.
        ({"ce_type": "order.raw"}, "order.raw"),
        (renamed | {f"{prefix}type": "orders"}, "orders"),
        (renamed | {f"{prefix}type": "order.paid"}, "order.paid"),
    ]:
        for behavior in ({}, {"result": "fail", "times": 1}):
            one = record(f"key-{len(cases)}", 0, **behavior)
            one.headers = headers
            cases.append((one, expected))
    if isinstance(broker, Kafka):
        event = {"id": str(uuid.uuid4()), "topic": "orders", "type": "orders", "data": {"n": 0}}
        headers = {"content-type": "application/cloudevents+json"}
        cases.append((Record("whole", json.dumps(event).encode(), headers, event["id"]), "orders"))
    broker.publish([one for one, _ in cases])
    consumer = consume()
    consumer.until(lambda: db.applied() == len(cases), "all records are applied")
    consumer.stop()
    assert types(consumer) == {str(one.id): {expected} for one, expected in cases}
    assert len(consumer.lines("type")) > len(cases), "some were retried"


def test_type_survives_a_redrive(db, broker, consume):
    one = with_attributes(broker, record("k", 0, result="permanent"), type="order.paid")
    broker.publish([one])
    consumer = consume()
    consumer.until(lambda: consumer.lines("dead"), "it is dead-lettered")
    repair(db)
    redrive(db, one)
    consumer.until(db.applied, "it is applied")
    assert consumer.lines("type") == [f"{one.id} order.paid"] * 2

import json
import subprocess
import sys
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from uuid import UUID

import pydantic
import pytest
from opentelemetry import trace

from commitsend import Message, enqueue, enqueue_many, message_id, portable_json
from commitsend.testing import capture

ID = UUID("0192b7c4-0000-7000-8000-000000000001")
NOW = datetime(2030, 1, 1, tzinfo=UTC)
NAIVE = NOW.replace(tzinfo=None)
VECTORS = Path(__file__).parents[2] / "conformance/vectors"
Topic = Enum("Topic", {"PLACED": "orders"}, type=str)


@dataclass
class Line:
    price: Decimal
    day: date


class Order(pydantic.BaseModel):
    id: UUID
    weight: float = 1.5


@pytest.fixture
def tx(observer):
    with observer.transaction(force_rollback=True):
        yield observer


@pytest.mark.parametrize(
    ("payload", "expected"),
    [
        (Line(Decimal("1.10"), NOW.date()), '{"price":"1.10","day":"2030-01-01"}'),
        ([Order(id=ID)], f'[{{"id":"{ID}","weight":1.5}}]'),
        ({"at": NOW, "id": ID}, f'{{"at":"2030-01-01T00:00:00+00:00","id":"{ID}"}}'),
        ({"nul": "\0", "big": 10**30}, f'{{"nul":"\\u0000","big":{10**30}}}'),
        (False, "false"),
        ({1: "a", "1": "b"}, '{"1":"a","1":"b"}'),
        ({1: b"\0\1\xff"}, '{"1":"AAH/"}'),
        (portable_json(Line(Decimal("1E+2"), NOW)), '{"price":"100","day":"2030-01-01T00:00:00Z"}'),
        (portable_json(Order(id=ID)), f'{{"id":"{ID}","weight":1.5}}'),
    ],
)
def test_objects_become_json(tx, payload, expected):
    with capture(tx) as sent:
        enqueue(tx, "t", payload)
    assert (sent[0].payload.decode(), sent[0].content_type) == (expected, "application/json")


@pytest.mark.parametrize("case", json.loads((VECTORS / "json.json").read_bytes()), ids=str)
def test_portable_json_matches_the_shared_vectors(case):
    parsers = {"decimal": Decimal, "time": datetime.fromisoformat, "bytes": bytes.fromhex}
    parsers |= {"integer": int, "text": str, "float": float}
    value = {"value": [parsers[case["type"]](case["input"])]}
    if case["json"] is None:
        with pytest.raises(ValueError, match="cannot encode"):
            portable_json(value)
    else:
        assert portable_json(value).decode() == case["json"]


def test_portable_json_rejects_what_it_cannot_represent():
    circular = []
    circular.append(circular)
    for value in (NAIVE, Decimal("NaN"), {1}, circular):
        with pytest.raises((TypeError, ValueError), match="cannot encode"):
            portable_json([value])


def test_string_enums_stand_for_their_values(tx):
    with capture(tx) as sent:
        enqueue(tx, Topic.PLACED, 1, key=Topic.PLACED, headers={"x": Topic.PLACED})
    assert [sent[0].topic, sent[0].key, sent[0].headers["x"]] == ["orders"] * 3


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ({"payload": float("nan")}, "cannot encode the payload"),
        ({"payload": Order(id=ID, weight=float("nan"))}, "cannot encode the payload"),
        ({"payload": Decimal("Infinity")}, "not finite"),
        ({"payload": {"at": NAIVE}}, "naive datetime"),
        ({"payload": {1}}, "contains a set"),
        ({"payload": ["\ud800"]}, "surrogate"),
        ({"payload": None}, "tombstone=True"),
        ({"payload": None, "tombstone": True}, "must have a key"),
        ({"key": 1, "tombstone": True}, "no payload"),
        ({"key": 1.5}, "key must be"),
        ({"key": True}, "key must be"),
        ({"key": "a\0"}, "key contains a NUL"),
        ({"headers": {"x": 1}}, "header 'x' must be a str"),
        ({"headers": {"x": "\ud800"}}, "header 'x' contains a lone surrogate"),
        ({"headers": [("x", "y")]}, "must be a mapping"),
        ({"deliver_after": NAIVE}, "deliver_after is a naive datetime"),
        ({"delay": 5}, "delay must be a timedelta"),
        ({"delay": timedelta(1), "deliver_after": NOW}, "both set"),
        ({"expires_in": timedelta(1), "expires_at": NOW}, "both set"),
        ({"id": "42"}, "id is not a UUID"),
        ({"topic": None}, "topic must be a str"),
        ({"kee": 1}, "kee"),
    ],
)
def test_invalid_argument_leaves_the_transaction_usable(tx, arguments, text):
    with capture(tx) as sent, pytest.raises((TypeError, ValueError), match=text):
        enqueue(tx, **{"topic": "t", "payload": 1, **arguments})
    assert sent == []


def test_batch_error_names_the_message(tx):
    with pytest.raises(TypeError, match="in message 2 of the batch"):
        enqueue_many(tx, [Message("t", 1), {"topic": "t"}])


def test_current_span_is_added_unless_the_caller_set_one(tx):
    span = trace.SpanContext(1, 2, False, trace.TraceFlags(1), trace.TraceState([("a", "b")]))
    with capture(tx) as sent:
        enqueue(tx, "t", 1)
        with trace.use_span(trace.NonRecordingSpan(span)):
            enqueue(tx, "t", 1)
            enqueue(tx, "t", 1, headers={"Traceparent": "own"})
    assert [m.headers for m in sent] == [
        {},
        {"traceparent": f"00-{1:032x}-{2:016x}-01", "tracestate": "a=b"},
        {"Traceparent": "own"},
    ]


def test_message_id_is_found_in_either_brokers_headers():
    assert message_id([("x", b"\xff"), ("y", None), ("ce_id", str(ID).encode())]) == ID
    assert message_id({"cloudEvents:id": str(ID), b"\xff": {}}) == ID
    assert message_id({"id": str(ID)}, id_header="id") == ID
    assert message_id({"id": str(ID), "ce_id": "7"}) is None
    assert message_id(None) is None
    assert message_id({"ce_id": str(UUID(int=0))}) is None


def test_importing_the_package_loads_no_optional_dependency():
    code = (
        "import sys, commitsend.aio, commitsend.testing, commitsend.consumer; print(*sys.modules)"
    )
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    optional = "psycopg asyncpg sqlalchemy django confluent_kafka pika opentelemetry pydantic"
    assert "commitsend" in loaded
    assert set(optional.split()).isdisjoint(loaded)


def test_aio_needs_no_import_of_its_own() -> None:
    code = "import commitsend; print(commitsend.aio.enqueue.__module__)"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "commitsend.aio\n"


def test_portable_json_rejects_keys_that_collide():
    with pytest.raises(ValueError, match="the same string"):
        portable_json([{1: "a", "1": "b"}])

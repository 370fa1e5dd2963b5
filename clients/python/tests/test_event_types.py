"""Event types, and the table of typed handlers."""

import asyncio
import json
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, StrEnum
from functools import partial
from types import SimpleNamespace
from typing import Any, Literal, NewType, NotRequired, TypedDict
from uuid import UUID, uuid4

import pydantic
import pydantic.v1
import pytest
from pika import BasicProperties

import commitsend
from commitsend import Message, portable_json
from commitsend._message import to_row
from commitsend.consumer import Handlers, Permanent, ReceivedMessage
from commitsend.consumer._job import deferred_job, envelope
from commitsend.consumer._kafka import to_job
from commitsend.consumer._rabbitmq import to_message
from commitsend.consumer._runtime import Tasks, Threads
from commitsend.testing import capture, pending_timer

HOUR = timedelta(hours=1)
Sku = NewType("Sku", str)


class Size(Enum):
    SMALL = 1


class Channel(StrEnum):
    WEB = "web"


class Address(TypedDict):
    city: str
    floor: NotRequired[int]


class Customer(pydantic.BaseModel):
    # Later versions read a field's name without it.
    model_config = pydantic.ConfigDict(populate_by_name=pydantic.VERSION.startswith("2.0"))

    full_name: str = pydantic.Field(alias="fullName")
    credit: Decimal


class OldCustomer(pydantic.v1.BaseModel):
    full_name: str = pydantic.v1.Field(alias="fullName")
    since: date


@dataclass
class Line:
    sku: Sku
    price: Decimal
    parts: "list[Line]" = field(default_factory=list)


@dataclass
class Box[T]:
    content: T


@dataclass
class Everything:
    id: UUID
    times: tuple[datetime, date, time]
    lines: tuple[Line, ...]
    by_number: dict[int, Size]
    channel: Channel
    kind: Literal["a", "b"]
    address: Address
    customer: Customer
    box: Box[UUID]
    blob: bytes
    large: int
    weight: float
    note: str | None
    extra: Any


@dataclass
class Order:
    id: int
    lines: list[Line] = field(default_factory=list)
    channel: Channel | None = None

    def __post_init__(self):
        if self.id < 0:
            raise ValueError("the id is negative")


CUSTOMER = Customer(fullName="Zoë", credit=Decimal("1.10"))
EVERYTHING = Everything(
    uuid4(),
    (datetime(2030, 1, 2, 3, 4, 5, 60, UTC), date(2030, 1, 2), time(3, 4)),
    (Line("a", Decimal("19.90"), [Line("b", Decimal("0.1"))]),),
    {-1: Size.SMALL},
    Channel.WEB,
    "b",
    {"city": "Köln"},
    CUSTOMER,
    Box(uuid4()),
    b"\0\xff",
    2**63,
    0.1,
    None,
    {"x": [1.5]},
)


def received(payload, type="t", **more):
    row = to_row(Message("orders", payload, **more))
    return ReceivedMessage(
        id=uuid4(),
        topic="orders",
        payload=row.payload,
        content_type=row.content_type,
        headers={"ce_type": type},
        tombstone=payload is None,
    )


def read(cls, payload, **more):
    handlers = Handlers()
    handlers.on("t", cls)(lambda value: value)
    return handlers(received(payload, **more), None)


def test_every_call_stores_the_type_as_a_header(observer, name):
    with capture(observer) as sent, observer.transaction():
        commitsend.enqueue(observer, "orders", 1)
        commitsend.enqueue(observer, "orders", 1, type="a", headers={"ce_type": "a"})
        for options in ({"type": ""}, {"type": "a", "headers": {"ce_type": "b"}}):
            with pytest.raises(ValueError, match=r"^type "):
                commitsend.enqueue(observer, "orders", 1, **options)
        commitsend.enqueue_many(observer, [Message("orders", 1, type=each) for each in "bc"])
        commitsend.enqueue_once(observer, "orders", 1, type="d", dedup_key=name, dedup_window=HOUR)
        commitsend.set_timer(observer, name, "orders", 1, type="e", after=HOUR)
    assert [m.type for m in sent] == ["orders", "a", "b", "c", "d"]
    assert [m.headers for m in sent[:2]] == [{}, {"ce_type": "a"}]
    assert pending_timer(observer, name).type == "e"


@pytest.mark.parametrize("structured", [False, True])
@pytest.mark.parametrize("topic", ["orders", "renamed"])
@pytest.mark.parametrize("type", ["orders", "renamed", "order.placed"])
def test_type_survives_kafka_and_a_retry(structured, topic, type):
    attributes = {"topic": "orders", "type": type}
    headers = {f"ce_{name}": value.encode() for name, value in attributes.items()}
    if structured:
        headers = {"content-type": b"application/cloudevents+json"}
    parts = {"topic": topic, "partition": 0, "offset": 0, "key": None, "timestamp": (0, 0)}
    parts |= {"headers": headers, "value": json.dumps(attributes).encode()}
    record = SimpleNamespace(**{name: partial(parts.get, name) for name in parts})
    message = to_job(record, None).message
    retried = deferred_job(("0" * 96, 1, False, 0, 0, None, b"", envelope(message))).message
    assert (message.type, retried.type) == (type, type)
    assert ("ce_type" in message.headers) == (not type == topic == "orders")


@pytest.mark.parametrize(
    ("headers", "expected"),
    [({"ce_type": "a"}, "a"), ({"cloudEvents:type": "a"}, "a"), ({"ce_type": ""}, "route")],
)
def test_type_survives_rabbitmq(headers, expected):
    assert to_message("q", "route", BasicProperties(headers=headers), b"", None).type == expected


@pytest.mark.parametrize("encode", [lambda value: value, portable_json])
@pytest.mark.parametrize(
    "value", [EVERYTHING, CUSTOMER, OldCustomer(fullName="Zoë", since=date.min), "text", [1.5]]
)
def test_handler_reads_what_enqueue_writes(value, encode):
    assert read(type(value), encode(value)) == value


def test_bytes_unknown_fields_and_unquoted_decimals_are_read():
    assert read(bytes, b"\xff") == b"\xff"
    text = b'{"id": 1, "new": 2, "lines": [{"sku": "a", "price": 0.10000000000000000001}]}'
    assert read(Order, text) == Order(1, [Line("a", Decimal("0.10000000000000000001"))])


@pytest.mark.parametrize(
    ("cls", "payload", "cause"),
    [
        (Order, {}, "$.id is missing"),
        (Order, {"id": "1"}, "$.id must be a valid int, found a string"),
        (Order, {"id": True}, "$.id must be a valid int, found a boolean"),
        (Order, {"id": 1.5}, "$.id must be a valid int, found a number"),
        (Order, {"id": -1}, "the id is negative"),
        (Order, {"id": 1, "lines": [{"sku": "a", "price": "x"}]}, "$.lines[0].price must be"),
        (Order, {"id": 1, "channel": "fax"}, "$.channel must be a valid Channel"),
        (Order, [], "$ must be an object, found an array"),
        (Order, b"{", "Expecting property name"),
        (Order, b"[" * 100_000, "maximum recursion depth"),
        (Order, b"1e99999999999999999999", "a number is out of range"),
        (Order, None, "the message is a tombstone"),
        (Customer, {"fullName": "a"}, "$.credit: Field required"),
        (OldCustomer, {"fullName": "a"}, "$.since: field required"),
    ],
    ids=lambda value: str(value)[:20],
)
def test_unreadable_payload_is_permanent(cls, payload, cause):
    with pytest.raises(Permanent) as raised:
        read(cls, payload, key=1, tombstone=payload is None)
    expected = f'the payload of event type "t" is not a valid {cls.__name__}: {cause}'
    assert str(raised.value).startswith(expected)


def test_table_dispatches_by_type():
    handlers, message = Handlers(), received({"id": 1})

    @handlers.on("t")
    def placed(order: "Order", tx: "OnlyForTypeCheckers", message):  # noqa: F821
        return order, tx, message

    @handlers.on("failing")
    def failing(order: Order, tx):
        raise ValueError("the handler's own error is retried")

    assert handlers(message, "tx") == (Order(1), "tx", message)
    with pytest.raises(ValueError, match="own error"):
        handlers(received({"id": 1}, "failing"), None)
    with pytest.raises(Permanent) as raised:
        handlers(received(1, "new"), None)
    expected = 'no handler for event type "new". Hint: add a handler, or ignore the type'
    assert str(raised.value) == expected
    handlers.otherwise(lambda message, tx: message.type)
    assert handlers(received(1, "new"), None) == "new"


def test_both_runtimes_take_a_table_that_ignores_a_type():
    handlers, seen = Handlers(), []
    handlers.ignore("old")

    @handlers.on("t")
    async def placed(order: Order):
        seen.append(order)

    async def main():
        assert await Threads().call(handlers, received(b"?", "old"), None)
        assert await Tasks().call(handlers, received(b"?", "old"), None)
        assert await Tasks().call(handlers, received({"id": 1}), None)

    asyncio.run(main())
    assert seen == [Order(1)]


def test_mistakes_fail_at_registration():
    handlers = Handlers()
    handlers.ignore("t")
    with pytest.raises(ValueError, match='"t" is already registered'):
        handlers.on("t", Order)(lambda order: None)
    with pytest.raises(TypeError, match="has no payload class"):
        handlers.on("u")(lambda order: None)
    with pytest.raises(TypeError, match="cannot be called"):
        handlers.on("u", Order)(lambda a, b, c, d: None)
    with pytest.raises(TypeError, match=r"cannot read .*complex"):
        handlers.on("u", Box[complex])(lambda box: None)

"""The policy that all runtimes share, and what a handler sees of its message."""

# ruff: noqa: F811 (imported fixtures)

import json
from base64 import b64decode
from contextvars import copy_context
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from typing import Any

import pydantic
import pytest
from memory import message
from test_consumer import VECTORS, consume, database  # noqa: F401

import commitsend
from commitsend._follow_up import handling
from commitsend._message import to_row
from commitsend.consumer import Handlers, Permanent, ReceivedMessage, _numbers
from commitsend.consumer._queue import poll_pause
from commitsend.consumer._retries import split_limit
from commitsend.consumer._verdict import Verdict
from commitsend.testing import FakeOutbox, capture, pending_timer, run_handler

POLICY = json.loads((VECTORS / "policy.json").read_text())
HOUR = timedelta(hours=1)
LONG = "0.12345678901234567890123"


def test_verdicts_splits_and_polls_match_the_shared_vectors() -> None:
    assert POLICY["verdicts"] == [
        {"letter": each.value, "name": each.name.lower(), "advanced": each.advances}
        for each in Verdict
    ]
    for case in POLICY["splits"]:
        assert split_limit(case["batch"]) == case["limit"]
    for case in POLICY["polls"]:
        assert poll_pause(case["quiet_ms"] / 1000) == pytest.approx(case["wait_ms"] / 1000)


@pytest.mark.parametrize("case", POLICY["follow_ups"], ids=lambda case: case["name"])
def test_follow_up_matches_the_shared_vectors(case: dict[str, Any]) -> None:
    handled, follow_up = case["handled"], commitsend.Message("t", **case["follow_up"])
    is_binary = "outbox-key-encoding" in handled["headers"]
    key = b64decode(handled["key"]) if is_binary else handled["key"].encode()
    received = message(handled["payload"].encode(), key=key, headers=handled["headers"])
    with handling([message(), received]):
        assert json.loads(to_row(follow_up).headers) == case["headers"]
        inherited = copy_context()
    if follow_up.type is None:
        assert json.loads(inherited.run(to_row, follow_up).headers) == follow_up.headers


def test_every_call_of_a_handler_leaves_out_the_copied_type(
    database: Any, observer: Any, consume: Any, name: str
) -> None:
    def handler(received: ReceivedMessage, tx: Any) -> None:
        headers = received.headers
        commitsend.enqueue_many(tx, [commitsend.Message("next", 2, headers=headers)])
        commitsend.enqueue_once(tx, "next", 2, headers=headers, dedup_key=name, dedup_window=HOUR)
        commitsend.set_timer(tx, name, "next", 2, headers=headers, after=HOUR)

    def headers_after(run: Any) -> list[object]:
        with capture(observer) as sent:
            run()
        return [
            each.headers for each in [*sent, pending_timer(observer, name)] if each.topic != "t"
        ]

    headers, expected = {"ce_type": "order.placed", "tenant": "a"}, [{"tenant": "a"}] * 3
    assert headers_after(lambda: consume(database, [message(headers=headers)], handler)) == expected
    with FakeOutbox():
        assert (
            headers_after(lambda: run_handler(handler, None, "t", 1, headers=headers)) == expected
        )
    with FakeOutbox() as outbox:
        outbox.subscribe(handler, "t")
        commitsend.enqueue(None, "t", 1, headers=headers)
        assert headers_after(outbox.drain) == expected


@dataclass
class Price:
    value: float


@dataclass
class ExactPrice:
    value: Decimal


class PriceModel(pydantic.BaseModel):
    value: float


def read(cls: Any, number: str, **options: Any) -> None:
    received = message(b'{"value": %b}' % number.encode())
    if cls is None:
        received.json(**options)
    else:
        handlers = Handlers(**options)
        handlers.on("t", cls)(lambda value: None)
        handlers(received, None)


@pytest.mark.parametrize(
    ("cls", "number"),
    [(None, LONG), (None, "1e400"), (dict, LONG), (Price, str(2**53 + 1)), (PriceModel, LONG)],
)
def test_rounded_number_gives_one_warning_or_fails(
    cls: Any, number: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_numbers, "_warned", set())
    read(cls, number, on_inexact_number="round")
    assert caplog.messages == []
    read(cls, number)
    read(cls, number)
    [warning] = caplog.messages
    assert "on_inexact_number" in warning
    with pytest.raises(Permanent, match="cannot hold exactly"):
        read(cls, number, on_inexact_number="fail")


def test_number_that_keeps_its_digits_passes() -> None:
    for number in ("0.1", "0.30000000000000004", "0.10000000000000001", "1.50000000000000000000"):
        read(Price, number, on_inexact_number="fail")
    read(None, str(2**64 + 1), on_inexact_number="fail")
    read(ExactPrice, LONG, on_inexact_number="fail")
    read(Price, f'1, "ignored": {LONG}', on_inexact_number="fail")
    assert message(LONG.encode()).json(decimal=True) == Decimal(LONG)
    with pytest.raises(ValueError, match="on_inexact_number must be"):
        Handlers(on_inexact_number="ignore")

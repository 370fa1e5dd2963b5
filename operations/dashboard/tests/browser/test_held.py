"""Repairs of held messages, whose failures use no attempts."""

from http.server import BaseHTTPRequestHandler
from typing import Any

import pytest
from playwright.sync_api import Page, expect
from screen import check_accessibility, go, press, sees
from support import Api, Handler, Stand, wait_for

WAITING = "waiting for its target, which is slow or rejects other messages"
on_one_store = pytest.mark.parametrize("stand", ["sqlite"], indirect=True)


@pytest.fixture
def reject_with(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Sets the status and headers with which the receiver rejects a message."""

    def install(status: int, *headers: tuple[str, str]) -> None:
        def respond(handler: Handler, code: int, text: str | None = None) -> None:
            BaseHTTPRequestHandler.send_response(handler, status if code == 413 else code, text)
            for header in headers if code == 413 else ():
                handler.send_header(*header)

        monkeypatch.setattr(Handler, "send_response", respond)

    return install


def held(api: Api, count: int) -> None:
    def sizes() -> list[int]:
        return [group["messages"] for group in api.get("failures?fresh=true")["retrying"]]

    wait_for(lambda: sizes() == ([count] if count else []))


def edit_currency(page: Page, value: str) -> None:
    press(page, "Edit and retry")
    page.get_by_label("Field").fill("/payload/currency")
    page.get_by_label("New value").fill(f'"{value}"')
    press(page, "Preview")


def test_held_messages_are_edited_with_a_trial(page: Page, stand: Stand, reject_with: Any) -> None:
    reject_with(422)
    ids = stand.enqueue("orders.placed", [{"currency": "EURO", "n": n} for n in range(4)])
    api = stand.start()
    held(api, 4)
    page.goto(f"{stand.url}messages/{ids[3]}")
    expect(page.get_by_role("button", name="Edit and retry")).to_be_visible()
    press(page, "Retry now")
    press(page, "Retry 1 message")
    sees(page, "1 message failed again at hooks.")
    press(page, "Discard")
    press(page, "Discard 1 message")
    sees(page, "1 message discarded at hooks.")

    held(api, 3)
    go(page, "Failures")
    page.get_by_role("link", name="currency EURO is unknown").click()
    expect(page.get_by_role("cell", name="None used")).to_have_count(3)
    check_accessibility(page)
    edit_currency(page, "EUROS")
    press(page, "Edit and retry 3 messages")
    sees(page, "1 message failed again at hooks. 2 not sent.")
    edit_currency(page, "EUR")
    press(page, "Edit and retry 3 messages")
    sees(page, "1 message delivered at hooks. 2 still queued.")
    wait_for(lambda: api.get("failures?fresh=true")["retrying_total"] == 0)
    accepted = sorted(stand.receiver.accepted, key=lambda order: order["n"])
    assert accepted == [{"currency": "EUR", "n": n} for n in range(3)]


@on_one_store
def test_messages_that_only_wait_are_no_cause(page: Page, stand: Stand) -> None:
    ids = stand.enqueue("orders.placed", [{"currency": "EURO"}] * 5)
    stand.start().failures(5)
    stand.stop()
    stand.postpone(ids[:2], "HTTP 422: no currency")
    stand.postpone(ids[2:], WAITING)
    api = stand.start()
    failures = api.get("failures?fresh=true")
    assert [group["messages"] for group in failures["retrying"]] == [2]
    assert failures["untried"] == [{"destination": "hooks", "messages": 3}]
    assert failures["retrying_total"] == 5
    assert api.repair(action="retry", failure=failures["retrying"][0]["id"])["messages"] == 2
    api.post("repairs", {"action": "retry"}, 400)

    page.goto(f"{stand.url}failures")
    waiting = page.get_by_role("article").filter(has_text="Waiting for the target")
    expect(waiting).to_contain_text("3messages")
    expect(waiting.get_by_role("button")).to_have_count(0)
    check_accessibility(page)
    page.goto(f"{stand.url}messages?state=retrying")
    press(page.get_by_role("group", name="All that match and are retrying at hooks"), "Discard")
    press(page, "Discard 2 messages")
    held(api, 0)
    assert api.get("failures")["retrying_total"] == 3


@on_one_store
def test_retry_now_ends_a_destinations_backoff(page: Page, stand: Stand, reject_with: Any) -> None:
    reject_with(503, ("retry-after", "3600"))
    stand.enqueue("orders.placed", [{"currency": "EURO"}])
    api = stand.start()
    held(api, 1)
    stand.enqueue("orders.placed", [{"currency": "EUR"}] * 2)
    stand.receiver.rejected = set()
    api.get("overview?fresh=true")
    page.goto(f"{stand.url}destinations")
    press(page, "Retry all now")
    page.get_by_role("dialog").get_by_role("button", name="Retry").click()
    sees(page, "The relay was asked to retry")
    wait_for(lambda: len(stand.receiver.accepted) == 3)
    job = api.repair(action="retry", destination="log", confirmed=True)
    assert (job["state"], job["messages"]) == ("succeeded", 0)


@on_one_store
def test_a_continued_search_for_a_key_reaches_the_oldest_message(stand: Stand) -> None:
    [oldest] = stand.enqueue("events.old", [b"needle"], key="old")
    stand.enqueue("events.new", [b"hay"])
    for _ in range(18):
        columns = "id, topic, payload, created_at"
        stand.sql(f"insert into @message ({columns}) select {columns} from @message where seq > 1")
    api = stand.start("", "ui")
    first = api.get("messages?key=old")
    assert (first["messages"], first["examined"]) == ([], 100_000)
    second = api.get(f"messages?key=old&before={first['next']}")
    assert [message["id"] for message in second["messages"]] == [oldest]

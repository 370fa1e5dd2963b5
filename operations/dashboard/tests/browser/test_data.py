"""Timers, dedup keys, the payload limit and erasure."""

import uuid
from urllib.parse import quote

import pytest
from playwright.sync_api import Page, expect
from screen import check_accessibility, go, press, sees
from support import MARKUP, Stand, wait_for


def test_a_timer_is_found_shown_and_cancelled(page: Page, stand: Stand) -> None:
    name = f"a/../{MARKUP}?#"
    secret = '{"card": "4111", "id": 7}'
    stand.run("timer", "set", name, "--topic", "orders.due", "--delay", "1h", "--payload", secret)
    stand.run("timer", "set", "report", "--topic", "events.due", "--cron", "@yearly")
    api = stand.start('allow_actions = true\nhidden_payloads = ["orders.*:/card"]')
    wait_for(lambda: api.get("timers?prefix=rep")["timers"][0]["fire_at"])
    assert "4111" not in api.get(f"timers/detail?name={quote(name)}")["payload"]["text"]

    page.goto(stand.url)
    go(page, "Timers")
    expect(page.locator("tbody tr")).to_have_count(2)
    check_accessibility(page)
    page.get_by_label("Name starts with").fill("a/")
    press(page, "Search")
    expect(page.locator("tbody tr")).to_have_count(1)
    page.get_by_role("link", name=name).click()
    sees(page, "[hidden]")
    assert page.locator("main img, main b").count() == 0
    press(page, "Cancel timer")
    press(page, "Delete the timer")
    sees(page, "1 timer in all")
    assert "It has fired" in api.post("timers/cancel", {"name": name}, 404)["error"]
    entry = api.get("audit")["entries"][0]
    assert (entry["action"], entry["subject"]) == ("cancel_timer", "orders.due")
    assert entry["user"]


def test_an_erasure_is_previewed_and_confirmed(page: Page, stand: Stand) -> None:
    [erased] = stand.enqueue("orders.placed", [{"currency": "EURO"}], key="customer-7")
    [kept] = stand.enqueue("orders.placed", [{"currency": "EUR"}], key="customer-8")
    api = stand.start()
    api.failures(1)

    page.goto(stand.url)
    go(page, "Data")
    sees(page, "1 MiB")
    page.get_by_role("textbox", name="Value").fill("customer-7")
    press(page, "Preview")
    preview = page.get_by_role("region", name="Would be erased")
    expect(preview.locator(".counts dd")).to_have_text(["1", "1", "0", "0", "0", "0"])
    expect(preview).to_contain_text("Backups")
    check_accessibility(page)
    assert api.get(f"messages/{erased}")["key"] == "customer-7"
    press(page, "Erase")
    press(page, "Erase permanently")
    expect(page.get_by_role("region", name="Erased", exact=True)).to_be_visible()

    shown = [api.get(path) for path in (f"messages/{erased}", "jobs", "audit", "failures")]
    for text in ("customer-7", "EURO"):
        assert text not in f"{shown} {page.url}"
    assert api.get(f"messages/{kept}")["key"] == "customer-8"
    api.post("erasures", {}, 400)


@pytest.mark.parametrize("stand", ["postgres"], indirect=True)
def test_a_dedup_key_is_freed_only_where_actions_are_allowed(page: Page, stand: Stand) -> None:
    id = uuid.uuid4()
    stand.sql("select @enqueue_once('k/1', '1 day', 'events.a', '{}', id => ?)", [(id,)])
    viewer = stand.start("", "ui")
    assert viewer.get("dedup?topic=events.a&key=k/1")["message"] == str(id)
    viewer.post("dedup/release", {"topic": "events.a", "key": "k/1"}, 403)
    viewer.post("timers/cancel", {"name": "n"}, 403)
    viewer.post("erasures", {"keys": ["k"]}, 403)

    stand.start("allow_actions = true", "ui")
    page.goto(f"{stand.url}data")
    page.get_by_label("Topic", exact=True).fill("events.a")
    page.get_by_label("Dedup key").fill("k/1")
    press(page, "Look up")
    sees(page, str(id))
    press(page, "Free")
    press(page, "Free the key")
    sees(page, "The key is free")

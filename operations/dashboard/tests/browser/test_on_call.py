"""The verdict, and what an engineer on call does about it."""

import pytest
from playwright.sync_api import Page, expect
from screen import check_accessibility, go, press, sees
from support import Stand, wait_for

on_one_store = pytest.mark.parametrize("stand", ["sqlite"], indirect=True)


@on_one_store
def test_the_headline_is_the_servers_and_never_outlives_its_data(page: Page, stand: Stand) -> None:
    api = stand.start('environment = "production"')
    wait_for(lambda: api.get("doctor?fresh=true")["state"] == "ok")
    page.clock.install()
    page.goto(stand.url)
    verdict = page.get_by_role("region", name="Verdict")
    expect(verdict).to_contain_text("Everything is flowing.")
    expect(page.locator(".place")).to_contain_text("productionsqlite:")
    expect(page).to_have_title("Overview · production · Outbox")

    held = []
    page.route("**/api/v1/overview", lambda route: held.append(route))
    wait_for(lambda: page.evaluate("1") and held)
    page.clock.fast_forward(25_000)
    expect(verdict).to_contain_text("The state is unknown.")
    page.unroute("**/api/v1/overview")
    page.reload()
    expect(verdict).to_contain_text("Everything is flowing.")
    page.route("**/api/v1/failures", lambda route: route.fulfill(status=500))
    expect(verdict).to_contain_text("The state is unknown. A request has failed.")
    page.unroute("**/api/v1/failures")

    # Only the slow checks see a broker that fails while nothing waits.
    stand.receiver.shutdown()
    stand.receiver.server_close()
    wait_for(lambda: api.get("doctor?fresh=true")["state"] == "error")
    expect(verdict).to_contain_text("Something is broken.")
    expect(verdict).to_contain_text('destination "hooks"')
    rows = {d["name"]: d["health"]["severity"] for d in api.get("overview")["destinations"]}
    assert rows == {"hooks": "error", "log": "ok"}
    check_accessibility(page)


@on_one_store
def test_a_fresh_overview_renews_the_slow_checks(stand: Stand) -> None:
    api = stand.start()
    wait_for(lambda: api.get("doctor?fresh=true")["state"] == "ok")
    stand.receiver.shutdown()
    stand.receiver.server_close()
    api.get("overview?fresh=true")
    assert api.get("doctor")["state"] == "error"


def test_retrying_messages_have_a_cause_and_are_retried_now(page: Page, stand: Stand) -> None:
    ids = stand.enqueue("orders.placed", [{"currency": "EURO", "n": n} for n in range(4)], 10)
    stand.start().failures(4)
    stand.stop()
    stand.postpone(ids[:3], "HTTP 500: no database")
    stand.postpone(ids[3:], "HTTP 500: no disk")
    stand.receiver.rejected = set()
    api = stand.start()
    overview = api.get("overview?fresh=true")
    assert overview["destinations"][0]["oldest_seconds"] >= 600
    [problem] = [p for p in overview["verdict"]["problems"] if p["check"] == "waiting"]
    assert "no database (and 1 other cause)" in problem["text"]

    page.goto(f"{stand.url}failures")
    expect(page.get_by_role("article")).to_contain_text(["no database", "no disk"])
    check_accessibility(page)
    page.get_by_role("link", name="no database").click()
    page.get_by_label(f"Select {ids[1]}").check()
    check_accessibility(page)
    press(page.get_by_role("group", name="Selected messages"), "Retry now")
    press(page, "Retry 1 message")
    sees(page, "The relay was asked to retry 1 message at hooks now.")
    wait_for(lambda: api.get("failures?fresh=true")["retrying_total"] == 3)
    assert [order["n"] for order in stand.receiver.accepted] == [1]

    go(page, "Failures")
    press(page, "Retry all now")
    press(page, "Retry 3 messages")
    wait_for(lambda: api.get("failures?fresh=true")["retrying_total"] == 0)
    sees(page, "No message is failing")
    assert sorted(order["n"] for order in stand.receiver.accepted) == [0, 1, 2, 3]
    detail = api.get("audit")["entries"][0]["detail"]
    assert (detail["cause"], detail["other_causes"]) == ("HTTP 500: no database", 1)


@on_one_store
def test_a_repair_takes_ticked_rows_or_a_filter(page: Page, stand: Stand) -> None:
    [ticked, other] = stand.enqueue("orders.placed", [{"currency": "EURO", "amount": "10"}] * 2)
    stand.enqueue("orders.spam", [{"currency": "EURO"}] * 3)
    api = stand.start()
    api.failures(5)
    stand.receiver.rejected = set()
    page.goto(f"{stand.url}messages?state=dead")
    page.get_by_label(f"Select {ticked}").check()
    check_accessibility(page)
    press(page.get_by_role("group", name="1 selected, dead at hooks"), "Edit and retry")
    expect(page.locator("dialog .payload")).to_contain_text('amount: "10"')
    page.get_by_label("Field").fill("/payload/amount")
    page.get_by_label("New value").click()
    page.get_by_label("New value").fill('"10')
    press(page, "Preview")
    sees(page, "The new value is not valid JSON.")
    page.get_by_label("New value").fill("10")
    press(page, "Preview")
    press(page, "Edit and retry 1 message")
    sees(page, "1 message delivered at hooks.")
    assert stand.receiver.accepted == [{"currency": "EURO", "amount": 10}]

    page.goto(f"{stand.url}messages?topic=*.spam")
    expect(page.locator("tbody time").first).to_contain_text("UTC")
    press(page.get_by_role("group", name="All that match and are dead at hooks"), "Discard")
    press(page, "Discard 3 messages")
    sees(page, "3 messages discarded at hooks.")
    assert [message["id"] for message in api.get("messages?state=dead")["messages"]] == [other]

"""A message's life after the relay, with a real consumer."""

import json
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from commitsend.consumer import Consumer, Database, Permanent, ReceivedMessage, RetryAfter
from playwright.sync_api import Page, expect
from screen import check_accessibility, go, press, sees
from support import MARKUP, Stand, wait_for

DAY = timedelta(days=1)


class Billing:
    """A consumer behind an `inbox:` destination. No backoff of it ends during a test."""

    def __init__(self, stand: Stand) -> None:
        self.stand = stand
        self.api = stand.start("""allow_actions = true
            hidden_payloads = ["shop.cards:/number"]
            [[destination]]
            name = "billing"
            topics = ["shop*"]
            broker = "inbox:billing"
        """)
        self.errors: dict[str, Exception] = {}
        self.applied: list[str] = []

    def write_invoice(self, message: ReceivedMessage, _: object) -> None:
        if error := self.errors.get(message.type):
            raise error.with_traceback(None)
        self.applied.append(str(message.id))

    def send(self, type: str, count: int = 1, topic: str = "shop", **more: str) -> list[str]:
        return self.stand.enqueue(topic, [{}] * count, 0, headers={"ce_type": type}, **more)

    def has(self, **counts: int) -> Any:
        """Waits for these figures in the overview, and returns the groups of failures."""

        def matches() -> bool:
            rows = self.api.get("overview?fresh=true")["consumers"]
            return any(counts.items() <= row.items() for row in rows)

        wait_for(matches)
        return self.api.get("handler-failures?fresh=true")["failures"]

    def audit(self) -> list[tuple[str, int]]:
        entries = reversed(self.api.get("audit")["entries"])
        return [(entry["action"], entry["messages"]) for entry in entries if entry["user"]]


@pytest.fixture
def billing(tmp_path: Path) -> Iterator[Billing]:
    stand = Stand("postgres", tmp_path)
    try:
        billing = Billing(stand)
        with Consumer(
            "billing",
            billing.write_invoice,
            database=Database.psycopg(stand.store),
            schema=stand.schema,
            instance="web-1",
            workers=1,
            initial_backoff=DAY,
            max_backoff=DAY,
            report_interval=timedelta(seconds=1),
        ):
            yield billing
    finally:
        stand.close()


def test_a_consumer_that_nothing_feeds_has_no_backlog(billing: Billing) -> None:
    stand = billing.stand
    database = Database.psycopg(stand.store)
    with Consumer("mail", billing.write_invoice, database=database, schema=stand.schema):

        def backlogs() -> dict[str, int | None]:
            rows = billing.api.get("overview?fresh=true")["consumers"]
            return {row["name"]: row["waiting"] for row in rows}

        wait_for(lambda: backlogs().get("mail") == 0)


def test_a_bad_deploy_takes_one_click_to_find_and_one_to_repair(
    page: Page, billing: Billing
) -> None:
    page.goto(billing.stand.url)
    row = page.get_by_role("row").filter(has_text="billing")
    expect(row).to_contain_text("Consumer")
    billing.errors["order.placed"] = ValueError(MARKUP)
    ids = billing.send("order.placed", key=MARKUP) + billing.send("order.paid", 3, key=MARKUP)

    expect(page.locator(".totals > *")).to_contain_text(["Backlog4", "Retrying1", "Dead0"])
    expect(page.locator(".legend").nth(1)).to_contain_text("Consumers 4")
    expect(row.locator("[data-label=Blocked]")).to_have_text("3")
    page.get_by_role("link", name="1 message retrying at billing").click()
    trace = page.get_by_role("group", name="Stack trace")
    expect(trace).to_contain_text("in write_invoice")
    expect(trace).to_contain_text(MARKUP)
    expect(page.locator(".notes li")).to_contain_text(["1 attempt", "attempt in", "Blocks 3 later"])
    expect(page.locator("tbody td").first).to_contain_text(MARKUP)
    assert page.locator("main img, main b").count() == 0
    check_accessibility(page)

    billing.errors.clear()
    press(page, "Retry now")
    sees(page, "Consumer billing was asked to run 1 message now.")
    sees(page, "No message has this cause now")
    wait_for(lambda: billing.applied == ids)
    assert billing.audit() == [("retry", 1)]


def test_each_state_is_listed_and_has_a_repair(page: Page, billing: Billing) -> None:
    billing.errors = {
        "order.placed": ValueError("no tax rate"),
        "order.paid": RetryAfter(DAY),
        "order.returned": Permanent("no invoice"),
        "order.lost": Permanent("no invoice"),
    }
    billing.send("order.placed", key="a")
    [blocked] = billing.send("order.packed", key="a")
    [postponed], [dead] = billing.send("order.paid"), billing.send("order.returned")
    billing.send("order.lost")
    billing.has(retrying=1, postponed=1, blocked=1, dead=2, pending=0)
    billing.errors.clear()
    listed = billing.api.get("failures?fresh=true")
    assert listed["retrying_total"] == 0
    assert sorted(group["state"] for group in listed["at_consumers"]) == ["postponed", "retrying"]
    point = billing.api.get("history?consumer=billing&paired=true")["points"][-1]
    assert (point["consumers"]["dead"], point["destinations"]["dead"]) == (2, 0)

    page.goto(f"{billing.stand.url}messages?state=parked")
    sees(page, "This search leaves out 1 blocked message at consumers.")
    go(page, "Messages")
    states = ["dead", "dead", "postponed", "blocked", "retrying"]
    expect(page.locator("tbody .badge")).to_have_text([f"billing: {state}" for state in states])
    page.get_by_role("link", name="order.packed").click()
    page.get_by_role("link", name="an earlier message of its key").click()
    expect(page.locator(".stop")).to_contain_text(["Committed", "in write_invoice"])
    expect(page.locator(".stop")).to_have_count(2)
    press(page, "Discard")
    sees(page, "1 blocked message will then run")
    press(page, "Discard 1 message")
    sees(page, "Done (discarded)")
    wait_for(lambda: billing.applied == [blocked])

    go(page, "Failures")
    press(page, "Retry all now")
    press(page, "Retry 1 message")
    expect(page.get_by_role("article")).to_have_count(2)
    page.get_by_label("Event type").select_option("order.returned")
    expect(page.get_by_role("article")).to_have_count(1)
    press(page, "Retry")
    sees(page, "This can change the order")
    press(page, "Retry 1 message")
    sees(page, "No failure matches")
    wait_for(lambda: billing.applied == [blocked, postponed, dead])


def test_a_consumer_is_inspected_paused_and_rerun(page: Page, billing: Billing) -> None:
    placed = billing.send("order.placed", 2, key="a")
    billing.send("order.paid")
    wait_for(lambda: len(billing.applied) == 3)
    page.goto(f"{billing.stand.url}consumers")
    page.get_by_role("link", name="billing").click()
    row = page.get_by_role("region", name="Event types").locator("tr", has_text="order.placed")
    expect(row.locator("[data-label=Applied]")).to_have_text("2")
    expect(page.get_by_role("region", name="Processes")).to_contain_text("web-1")
    expect(page.locator(".legend").first).to_contain_text("Applied")
    check_accessibility(page)

    press(page, "Pause")
    press(page, "Pause billing")
    sees(page, "No handler starts until it is resumed.")
    assert billing.api.post("consumers/billing/pause") == {"changed": False}
    press(page, "Rerun")
    page.get_by_label("Enqueued since").fill("1h")
    page.get_by_label("Event type", exact=True).fill("order.unknown")
    press(page, "Preview")
    sees(page, "Nothing was changed.")
    page.get_by_label("Event type", exact=True).fill("order.placed")
    press(page, "Preview")
    sees(page, "This can change the order")
    press(page, "Rerun 2 messages")
    billing.has(pending=2)
    press(page, "Resume")
    press(page, "Resume billing")
    wait_for(lambda: billing.applied[3:] == placed)

    page.goto(f"{billing.stand.url}messages/{placed[0]}")
    press(page, "Rerun")
    press(page, "Rerun 1 message")
    wait_for(lambda: billing.applied[5:] == placed[:1])
    assert billing.audit() == [("pause", 0), ("rerun", 2), ("resume", 0), ("rerun", 1)]


def test_hidden_errors_stay_hidden_and_bad_requests_change_nothing(billing: Billing) -> None:
    api, billing.errors["card.added"] = billing.api, ValueError("SECRET")
    [id] = billing.send("card.added", topic="shop.cards")
    [group] = [failure["id"] for failure in billing.has(retrying=1)]
    patch = [{"op": "remove", "path": "/payload/name"}]
    for path, body, status in [
        ("repairs", {"action": "discard", "consumer": "billing"}, 400),
        ("repairs", {"action": "discard", "failure": group, "messages": []}, 400),
        ("repairs", {"action": "discard", "failure": group, "letters": ["0-1"]}, 400),
        ("repairs", {"action": "edit", "failure": group, "patch": patch}, 400),
        ("consumers/billing/rerun", {}, 400),
        ("consumers/billing/rerun", {"messages": [id], "since": "1h"}, 400),
        ("consumers/nobody/pause", None, 404),
    ]:
        api.post(path, body, status)
    job = api.repair(action="discard", consumer="billing", messages=[], confirmed=True)
    assert "Nothing was changed" in job["error"] and billing.audit() == []

    paths = [f"failures/{group}", f"messages/{id}", "handler-failures", "overview", "doctor"]
    seen = [api.get(path) for path in paths]
    assert seen[0]["sample"]["trace"] == seen[1]["consumers"][0]["trace"] == "[hidden]"
    seen += [api.repair(action="retry", failure=group, confirmed=True), api.get("audit")]

    other = '[stores]\nother = "sqlite:other.db"'
    api = billing.stand.start(f'hidden_payloads = ["shop.cards"]\n{other}', "ui")
    seen += wait_for(lambda: [store for store in api.get("stores")["stores"] if store["retrying"]])
    assert (seen[-1]["waiting"], seen[-1]["backlog"], seen[-1]["retrying"]) == (0, 1, 1)
    assert "SECRET" not in json.dumps(seen)

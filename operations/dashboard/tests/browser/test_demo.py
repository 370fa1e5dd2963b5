"""`outbox demo --ui`, as a new user sees it."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect
from screen import check_accessibility, go, press, sees
from support import BINARY, ENVIRONMENT, TIMEOUT, Api, wait_for


@pytest.fixture
def demo(tmp_path: Path) -> Iterator[str]:
    command = [BINARY, "demo", "--ui", "--json", "--listen", "127.0.0.1:0"]
    environment = ENVIRONMENT | {"TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE) as demo:
        try:
            yield json.loads(demo.stdout.readline())["url"]
        finally:
            demo.terminate()
        assert demo.wait(TIMEOUT) == 0
    assert list(tmp_path.iterdir()) == []


def test_a_new_user_finds_and_fixes_the_failures_and_proves_it(page: Page, demo: str) -> None:
    responses = []
    page.on("response", lambda response: responses.append(response))
    page.goto(demo)
    sees(page, '/currency is "EURO"')
    expect(page.get_by_role("img", name="over time")).to_have_count(3)
    sees(page, "checks passed")
    first_load = {response.url: response for response in responses}.values()
    assert all(response.url.startswith(demo) for response in first_load)
    sizes = [response.request.sizes() for response in first_load]
    assert sum(s["responseBodySize"] + s["responseHeadersSize"] for s in sizes) <= 150_000
    check_accessibility(page)

    page.get_by_role("link", name="2,000 messages dead at orders").click()
    expect(page.locator("tbody tr")).to_have_count(25)
    check_accessibility(page)
    press(page, "Edit and retry")
    expect(page.get_by_label("Field")).to_have_value("/payload/currency")
    check_accessibility(page)
    page.get_by_label("New value").fill("EUR")
    page.keyboard.press("Enter")
    expect(page.locator("dialog ins")).to_have_text('"EUR"')
    check_accessibility(page)
    press(page, "Edit and retry 2,000 messages")
    sees(page, "2,000 messages delivered at orders.")

    go(page, "Failures")
    expect(page.get_by_role("article")).to_have_count(1)
    check_accessibility(page)
    page.get_by_role("link", name="the carrier's API").click()
    expect(page.get_by_role("group", name="Stack trace")).to_contain_text("shipping.rs:")
    press(page, "Retry")
    press(page, "Preview")
    press(page, "Retry 12 messages")
    sees(page, "12 messages republished for consumer shipping.")

    api, request = Api(demo), {"destination": "orders", "until": "2s"}
    request["consumers"] = ["billing", "shipping"]

    def is_applied() -> bool:
        report = api.settled(api.post("reconciliations", request, 202))["report"]
        return all(one["arrived"] == report["outbox"]["committed"] for one in report["ledgers"])

    wait_for(is_applied)
    page.get_by_role("link", name="Verify").first.click()
    expect(page.get_by_role("region", name="Scheduled runs")).to_contain_text("Nothing missing")
    press(page, "Reconcile now")
    # A busy machine may leave the newest orders on their way.
    expect(page.locator(".verdict.ok")).to_be_visible()
    check_accessibility(page)
    go(page, "Overview")
    sees(page, "Everything is flowing.")

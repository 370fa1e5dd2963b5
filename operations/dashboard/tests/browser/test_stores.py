"""One dashboard for several stores."""

import shutil
import socket
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from typing import Any
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Page, expect
from screen import check_accessibility, go, press, sees
from support import MARKUP, Api, Stand, wait_for
from test_access import PASSWORD, USERS, add_user

DISCOVERY = """
    [[discovery]]
    url = "sqlite:control.db"
    query = "select name from tenant"
    store_url = "sqlite:{store}.db"
    interval = "1s"
"""


@pytest.fixture
def closed_port() -> Iterator[int]:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield unused.getsockname()[1]


def control(stand: Stand, statement: str, *values: str) -> None:
    with closing(sqlite3.connect(stand.directory / "control.db")) as database, database:
        database.execute("create table if not exists tenant (name)")
        database.execute(statement, values)


def add_tenants(stand: Stand, first: str, *copies: str) -> None:
    stand.run("migrate", "--store", f"sqlite:{first}.db")
    for name in copies:
        shutil.copy(stand.directory / f"{first}.db", stand.directory / f"{name}.db")
    for name in [first, *copies]:
        control(stand, "insert into tenant values (?)", name)


def listed(api: Api, query: str = "") -> dict[str, Any]:
    """Waits until the stores are checked, and returns them by name."""
    wait_for(lambda: api.get(f"stores?{query}")["counts"]["checking"] == 0)
    return {store["name"]: store for store in api.get(f"stores?{query}")["stores"]}


@pytest.mark.parametrize("stand", ["sqlite"], indirect=True)
def test_the_list_leads_to_a_repair_in_the_named_store(
    page: Page, stand: Stand, closed_port: int
) -> None:
    stand.enqueue("orders.placed", [{"currency": "EURO"}] * 2)
    add_tenants(stand, "acme")
    control(stand, "insert into tenant values (?)", MARKUP)
    add_user(stand, "oncall", "operator")
    down = [f'eu{n} = "postgres://relay:hush@127.0.0.1:{closed_port}/eu{n}"' for n in range(50)]
    relay = '[relay]\nvisit_interval = "1s"'
    stand.start("\n".join([USERS, 'path_prefix = "/ops"', relay, DISCOVERY, "[stores]", *down]))

    # The list would show a store that the relay has not reached yet for 10 s.
    wait_for(lambda: len(stand.run("destination", "list", "--store", "acme")["destinations"]) == 2)
    wait_for(lambda: len(stand.run("dead", "list", "--store", "outbox")["exceptions"]) == 2)
    page.goto(stand.url)
    page.get_by_label("User name").fill("oncall")
    page.get_by_label("Password").fill(PASSWORD)
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text([f":{closed_port} is unavailable, with 50"])
    sees(page, "Stores may be missing")
    sees(page, "1 to 50 of 52 stores")
    assert "hush" not in page.content() and page.locator("main img, main b").count() == 0
    page.get_by_role("link", name="Next").click()
    rows = page.locator("tbody tr")
    expect(rows).to_contain_text(["2 messages are dead", "Healthy"])
    check_accessibility(page)
    page.get_by_role("link", name="Healthy 1").click()
    expect(rows).to_contain_text(["acme"])
    page.get_by_role("link", name="All 52").click()
    page.get_by_label("Search").press_sequentially("OUTB")
    expect(rows).to_have_count(1)
    assert page.url == f"{stand.url}?search=OUTB"

    rows.get_by_role("link", name="outbox").click()
    go(page, "Failures")
    page.reload()
    assert page.url == f"{stand.url}stores/outbox/failures"
    expect(page).to_have_title("Failures · outbox · Outbox")
    press(page, "Discard")
    expect(page.get_by_role("dialog")).to_contain_text("Discard 2 messages?In storeoutbox")
    check_accessibility(page)
    press(page, "Discard 2 messages")
    sees(page, "2 messages discarded at hooks.")
    go(page, "Audit log")
    sees(page, "oncall")
    page.get_by_role("link", name="All stores").click()
    sees(page, "Healthy 2")

    page.goto(f"{stand.url}stores/acme")
    sees(page, "Everything is flowing.")
    expect(page.locator(".jobs .notice")).to_have_count(0)
    page.goto(stand.url + "?state=ok")
    expect(rows).to_contain_text(["Healthy", "Healthy"])
    stand.stop()
    expect(rows).to_contain_text(["This list is old", "This list is old"])


@pytest.mark.parametrize("stand", ["sqlite"], indirect=True)
def test_access_rules_and_hiding_cover_every_store_of_a_changing_set(stand: Stand) -> None:
    stand.receiver.quotes = True
    ids = stand.enqueue("orders.placed", [{"currency": "EURO", "card": "4111 1111"}])
    stand.start().failures(1)
    stand.stop()
    stand.postpone(ids, "rejected: 4111 1111")
    add_tenants(stand, "acme", "copy")
    control(stand, "insert into tenant values ('missing')")
    stand.configure(USERS)
    token = stand.run("ui", "token", "add", "ci", "--role", "viewer")["token"]
    anonymous = stand.start(f'{USERS}\nhidden_payloads = ["orders.*"]\n{DISCOVERY}')
    login = {"authorization": f"Bearer {token}"}
    api, own = Api(stand.url, **login), Api(f"{stand.url}stores/outbox/", **login)

    anonymous.get("stores", 401)
    for name in ["outbox", "nowhere"]:
        stranger = Api(f"{stand.url}stores/{name}/")
        stranger.get("overview", 401)
        assert stranger.get("session")["store"] is None
    own.post("destinations/log/resume", status=403)
    assert "another site" in own.post("reconciliations", {}, 403, origin="http://a.test")["error"]
    assert "stores/NAME" in api.get("overview", 404)["error"]
    assert "Invalid state" in api.get("stores?state=green", 400)["error"]
    for name in ["nowhere", "..", "%2e%2e", "%22%3E%3Cb%3E", "a" * 64, ""]:
        Api(f"{stand.url}stores/{name}/", **login).get("overview", 404)

    wait_for(lambda: "[hidden]" in own.get("overview")["verdict"]["headline"])
    stores = listed(api)
    assert "copy must not publish" in stores["copy"]["headline"]
    assert stores["missing"]["state"] == "unknown" and stores["missing"]["dead"] is None
    assert not (stand.directory / "missing.db").exists()
    assert stores["outbox"]["waiting"] == 1 and "[hidden]" in stores["outbox"]["headline"]
    assert "4111 1111" not in str([stores, own.get(f"messages/{ids[0]}"), own.get("overview")])

    late = Api(f"{stand.url}stores/missing/", **login)
    assert "does not exist" in late.get("audit", 503)["error"]
    stand.run("migrate", "--store", "missing")
    assert late.get("audit")["entries"] == []
    control(stand, "update tenant set name = 'new' where name = 'missing'")
    wait_for(lambda: set(listed(api)) == {"acme", "copy", "new", "outbox"})
    late.get("audit", 404)
    control(stand, "alter table tenant rename column name to other")
    assert "name" in wait_for(lambda: api.get("stores")["problems"])[0]
    assert len(listed(api)) == 4


@pytest.mark.parametrize("stand", ["postgres"], indirect=True)
def test_a_store_is_open_only_while_it_is_used_or_has_a_job(stand: Stand) -> None:
    stand.store += f"{'&' if '?' in stand.store else '?'}application_name={stand.schema}"
    stand.enqueue("orders.placed", [{"currency": "EURO"}])
    [failure] = stand.start().failures(1)
    stand.stop()
    tenants = [f"t{n}" for n in range(8)]
    add_tenants(stand, *tenants)

    def connections() -> int:
        query = "select count(*) from pg_stat_activity where application_name = %s"
        with stand.database.transaction():
            return stand.database.execute(query, [stand.schema]).fetchone()[0]

    def open_the_others() -> None:
        for name in tenants:
            assert Api(f"{stand.url}stores/{name}/").get("jobs")["jobs"] == []

    api = stand.start(f"allow_actions = true\n{DISCOVERY}", "ui")
    name = urlsplit(stand.store).path[1:]
    assert listed(api)[name]["dead"] == 1
    wait_for(lambda: connections() == 0)

    own = Api(f"{stand.url}stores/{name}/")
    job = own.repair(action="discard", failure=failure["id"])
    open_the_others()
    assert connections() > 0
    Api(f"{stand.url}stores/t0/").post(f"jobs/{job['id']}/confirm", status=404)
    own.post(f"jobs/{job['id']}/cancel")
    wait_for(lambda: own.get(f"jobs/{job['id']}")["finished_at"])
    open_the_others()
    wait_for(lambda: connections() == 0)
    assert own.get(f"jobs/{job['id']}")["state"] == "cancelled"

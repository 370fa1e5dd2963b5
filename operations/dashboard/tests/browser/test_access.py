"""Logins, roles, and the checks on every request."""

import json
import os
import re
from urllib.parse import quote

import pytest
from playwright.sync_api import Page, expect
from screen import check_accessibility, press, sees
from support import OPENAPI, Api, Stand

USERS = 'users_file = "users.toml"'
PASSWORD = "correct horse"
on_one_store = pytest.mark.parametrize("stand", ["sqlite"], indirect=True)


def add_user(stand: Stand, name: str, role: str) -> None:
    stand.configure(USERS)
    password = f"\ufeff{PASSWORD}\r\n"
    stand.run("ui", "user", "add", name, "--role", role, "--password-stdin", stdin=password)


def test_actions_are_audited_by_name_and_an_ended_login_changes_nothing(
    page: Page, stand: Stand
) -> None:
    add_user(stand, "oncall", "operator")
    stand.start(USERS)
    page.goto(f"{stand.url}destinations")
    page.get_by_label("User name").fill("oncall")
    page.get_by_label("Password").fill(PASSWORD)
    check_accessibility(page)
    page.get_by_label("Password").press("Enter")
    press(page.get_by_role("region", name="log", exact=True), "Pause")
    press(page, "Pause log")
    sees(page, "Delivery is paused.")
    [cookie] = page.context.cookies()
    assert (cookie["httpOnly"], cookie["sameSite"]) == (True, "Strict")
    assert list(stand.run("audit")["users"].values()) == ["oncall"]

    stand.run("ui", "user", "remove", "oncall")
    sees(page, "Your login has expired.")
    expect(page.get_by_role("button", name="Log in")).to_be_visible()
    Api(stand.url, cookie=f"outbox_session={cookie['value']}").post(
        "destinations/log/resume", status=401
    )
    assert stand.run("destination", "list")["destinations"][1]["paused"]


@on_one_store
def test_every_route_needs_a_login_and_every_change_an_operator(stand: Stand) -> None:
    stand.configure(USERS)
    token = stand.run("ui", "token", "add", "ci", "--role", "viewer")["token"]
    file = stand.directory / "users.toml"
    assert token not in file.read_text() and file.stat().st_mode & 0o077 == 0
    file.write_bytes(b"\xef\xbb\xbf" + file.read_bytes().replace(b"\n", b"\r\n"))
    anonymous = stand.start(USERS)
    viewer = Api(stand.url, authorization=f"Bearer {token}")
    for template, methods in OPENAPI["paths"].items():
        path = re.sub(r"\{\w+\}", "log", template[1:])
        for method in methods if path not in ("session", "stores") else ():
            anonymous.call(method.upper(), path, None, 401)
            if method == "post" and path not in ("reconciliations", "jobs/log/cancel"):
                viewer.post(path, {"action": "discard"}, 403)
    assert viewer.get("session")["user"] == "token:ci"
    stand.run("ui", "token", "remove", "ci")
    viewer.get("overview", 401)
    file.write_text("users = ")
    anonymous.get("overview", 503)
    assert "line 1" in stand.run("ui", "user", "list", status=3)["error"]
    os.truncate(file, 200 << 20)
    anonymous.get("overview", 503)
    assert "larger than 4 MiB" in stand.run("ui", "user", "list", status=3)["error"]


@on_one_store
def test_sessions_end_and_password_guessing_is_limited(stand: Stand) -> None:
    add_user(stand, "oncall", "viewer")
    short = ("ui", "user", "add", "x", "--role", "viewer", "--password-stdin")
    assert "8 to 1024" in stand.run(*short, stdin="short", status=3)["error"]
    api, right = stand.start(USERS), {"user": "oncall", "password": PASSWORD}
    https = {"origin": "https://outbox.localhost", "sec_fetch_site": "same-origin"}
    cookie = api.raw("POST", "api/v1/session", right, **https).headers["set-cookie"]
    assert "Secure" in cookie and "Max-Age=43" in cookie
    user = Api(stand.url, cookie=cookie.split(";")[0])
    user.get("overview")
    user.call("DELETE", "session", None, 204)
    user.get("overview", 401)
    for _ in range(5):
        api.post("session", right | {"password": "wrong"}, 401)
    assert "Try again" in api.post("session", right, 429)["error"]


@on_one_store
def test_only_a_trusted_proxy_names_the_user(stand: Stand) -> None:
    ui = 'trusted_header = "X-User"\ntrusted_operators = ["boss"]\ntrusted_proxies = ["{}"]'
    stand.start(ui.format("127.0.0.2")).get("overview", 401, x_user="boss")
    api = stand.start(ui.format("127.0.0.0/8"))
    api.get("overview", 401)
    api.post("destinations/log/pause", status=403, x_user="guest")
    api.post("destinations/log/pause", status=204, x_user="boss")
    assert api.get("audit", x_user="guest")["entries"][0]["user"] == "boss"


@on_one_store
def test_other_hosts_other_origins_and_unsafe_settings_are_rejected(stand: Stand) -> None:
    api = stand.start('allow_actions = true\nallowed_hosts = ["ui.localhost"]\npath_prefix = "p"')
    api.get("overview", host="UI.localhost:8443")
    assert "ui.allowed_hosts" in api.get("overview", 403, host="other.localhost")["error"]
    assert api.raw("GET", "/p/livez", host="other.localhost").status == 200
    assert api.raw("GET", "/api/v1/overview").status == 404
    for headers in [{"origin": "http://other.localhost"}, {"sec_fetch_site": "cross-site"}]:
        api.post("destinations/log/pause", status=403, **headers)
    assert not any(d["paused"] for d in api.get("overview?fresh=true")["destinations"])
    policy = api.raw("GET", "").headers["content-security-policy"]
    assert "default-src 'none'" in policy and "unsafe" not in policy

    # `config check` opens no port, so a regression cannot expose one.
    for ui, text in [
        ('allowed_hosts = ["outbox.test"]', "requires a login"),
        ('trusted_header = "X-User"', "ui.trusted_proxies is empty"),
        (f"allow_actions = true\n{USERS}", "only without a login"),
        ('path_prefix = "/<x>"', "ui.path_prefix"),
        ('environment = " "', "ui.environment"),
        ('hidden_payloads = ["orders:card"]', "does not start with /"),
    ]:
        stand.configure(ui)
        assert text in stand.run("config", "check", status=3)["error"]
    (stand.directory / "outbox.toml").write_text('ui.listen = "0.0.0.0:9189"')
    assert "requires a login" in stand.run("config", "check", status=3)["error"]


def test_hidden_payloads_leak_through_no_search_edit_or_preview(stand: Stand) -> None:
    secret = {"cards": [{"number": "SECRET"}], "currency": "EURO"}
    ids = stand.enqueue("orders.paid", [secret])
    ids += stand.enqueue("events.shipped", [{"a": "SECRET"}])
    ids += stand.enqueue("events.notes", [b"SECRET is not JSON"])
    stand.enqueue("events.open", [{"a": "SECOND"}])
    stand.dead_letter("shipping", ids[1:2], "SECRET is bad", b'{"a": "SECRET"}')
    stand.receiver.quotes = True
    rules = ["orders.*:/cards/*/number", "events.shipped", "events.notes:/a"]
    api = stand.start(f"allow_actions = true\nhidden_payloads = {json.dumps(rules)}")
    groups = api.failures(2)
    [group] = [f["id"] for f in groups if f["destination"]]
    assert sorted(f["cause"] for f in groups) == ["HTTP 413: [hidden]", "[hidden]"]
    [known] = stand.run("dead", "groups")["groups"]
    assert "SECRET" in known["cause"] and known["group"] not in group

    seen = [api.get("messages"), api.get("letters/0-1"), *(api.get(f"messages/{i}") for i in ids)]
    masked = json.loads(seen[2]["payload"]["text"])
    assert masked == secret | {"cards": [{"number": "[hidden]"}]}
    found = api.get(f"messages?text={quote('SEC')}")
    assert [message["topic"] for message in found["messages"]] == ["events.open"]
    for step in [
        {"op": "copy", "from": "/payload/cards/0/number", "path": "/headers/x"},
        {"op": "move", "from": "/payload/cards", "path": "/payload/x"},
        {"op": "test", "path": "", "value": 1},
        ["copy", "/payload/cards/0/number", "/headers/x"],
        {"op": "move", "from": "/payload/hex", "path": "/payload/x"},
        {"op": "remove", "path": "/payload/cards/0"},
    ]:
        for target in [{"failure": group}, {"destination": "hooks", "filter": {"state": "dead"}}]:
            api.post("repairs", {"action": "edit", "patch": [step]} | target, 403)
    seen += [api.get(f"failures/{f['id']}") for f in groups]
    seen.append(api.repair(action="resend", failure=group, confirmed=True))
    assert seen[-1]["error"] == "HTTP 413: [hidden]"
    patch = [{"op": "replace", "path": "/payload/currency", "value": "EUR"}]
    seen.append(api.repair(action="edit", failure=group, patch=patch, confirmed=True))
    seen.append(api.get(f"messages/{ids[0]}"))
    assert stand.receiver.accepted == [secret | {"currency": "EUR"}]

    # The CLI may write a hidden field, and the audit log records the value.
    [id] = stand.enqueue("orders.paid", [secret])
    api.failures(2)
    step = {"op": "replace", "path": "/payload/cards/0/number", "value": "SECRET"}
    stand.run("dead", "edit", "-d", "hooks", id, "--patch", json.dumps([step]))
    seen += [api.get("audit"), api.get("jobs")]
    assert seen[-2]["entries"][0]["detail"]["patch"] == [step | {"value": "[hidden]"}]
    assert "SECRET" not in json.dumps(seen)


@on_one_store
def test_hidden_payloads_leak_through_no_verdict_or_renamed_record(stand: Stand) -> None:
    [id] = stand.enqueue("orders.paid", [{"card": "SECRET", "currency": "EURO"}])
    stand.start().failures(1)
    stand.stop()
    stand.postpone([id], "the receiver returned HTTP 500: SECRET")
    stand.dead_letter("shipping", [id], "SECRET", b'{"payload": "{\\"card\\": \\"SECRET\\"}"}')
    ui = f"""hidden_payloads = ["orders.*:/card"]
        [[destination]]
        name = "shop"
        topics = ["orders.paid"]
        broker = "kafka://127.0.0.1:{stand.receiver.server_port}"
        rename = {{ "orders.paid" = "shipped" }}
        options = {{ topic = "events.{{topic}}" }}"""
    api = stand.start(ui, "ui")
    paths = ["overview?fresh=true", "failures?fresh=true", "letters/0-1", f"messages/{id}"]
    seen = [api.get(path) for path in [*paths, "handler-failures?fresh=true"]]
    assert "HTTP 500: [hidden]" in json.dumps(seen[0]["verdict"])
    assert seen[2]["payload"]["text"] == '{"payload":"[hidden]"}'
    assert "SECRET" not in json.dumps(seen)


@on_one_store
def test_a_captured_row_that_cannot_be_mapped_is_hidden_entirely(stand: Stand) -> None:
    row, headers = {"body": {"card": "SECRET"}, "c": "EURO"}, {"outbox-capture-error": "SECRET"}
    [id] = stand.enqueue("orders._", [row], headers=headers)
    api = stand.start('allow_actions = true\nhidden_payloads = ["orders.paid:/card"]')
    [group] = api.failures(1)
    patch = [{"op": "copy", "from": "/payload/body", "path": "/payload/x"}]
    job = api.repair(action="edit", failure=group["id"], patch=patch)
    assert job["state"] == "failed"
    assert api.get("messages?text=SECRET")["messages"] == []
    assert "SECRET" not in json.dumps([group, job, api.get("messages"), api.get(f"messages/{id}")])

"""The API's document, its bounds, and its answers to bad input."""

import json
import os
import uuid
from datetime import timedelta
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Page
from screen import press, sees
from support import OPENAPI, OPENAPI_FILE, Stand, wait_for


@pytest.mark.parametrize("stand", ["sqlite"], indirect=True)
def test_the_served_document_is_the_published_one(stand: Stand) -> None:
    served = json.loads(stand.start("", "ui").raw("GET", "api/v1/openapi.json").body)
    if os.environ.get("OUTBOX_TEST_UPDATE_OPENAPI"):
        OPENAPI_FILE.write_text(json.dumps(served, indent=2) + "\n")
    assert served == OPENAPI, "Hint: run this test once with OUTBOX_TEST_UPDATE_OPENAPI=1"


def test_a_search_is_bounded_and_continues_where_it_stopped(page: Page, stand: Stand) -> None:
    [oldest] = stand.enqueue("events.old", [b"needle"], minutes=90)
    stand.enqueue("events.new", [b"hay"], minutes=30)
    for _ in range(15):
        columns = "id, topic, payload, created_at"
        stand.sql(f"insert into @message ({columns}) select {columns} from @message where seq > 1")
    api = stand.start("", "ui")
    first = api.get("messages?text=needle")
    assert (first["messages"], first["examined"]) == ([], 20_000) and first["searched_back_to"]
    second = api.get(f"messages?text=needle&before={first['next']}")
    assert [message["id"] for message in second["messages"]] == [oldest]
    assert (second["next"], second["examined"]) == (None, 2**15 + 1 - 20_000)
    assert api.get("messages?until=1h")["examined"] <= 2
    assert api.get(f"messages/{oldest}")["payload"]["text"] == "needle"

    page.goto(f"{stand.url}messages?text=needle")
    sees(page, "Examined 20,000 messages, back to")
    press(page, "Search further")
    sees(page, "events.old")


def test_bad_input_and_outdated_plans_change_nothing(stand: Stand) -> None:
    ids = stand.enqueue("orders.placed", [{"currency": "EURO"}] * 2)
    api = stand.start()
    [group] = [failure["id"] for failure in api.failures(2)]
    audit = api.get("audit")
    for path, status, text in [
        ("messages?state=lost", 400, "Invalid state"),
        ("messages?limit=0", 400, "Invalid limit"),
        ("messages?topic=a%20b", 400, "Invalid topic"),
        ("messages?key=%00", 400, "Invalid key"),
        ("messages?colour=red", 400, "Invalid colour"),
        ("messages?since=1h&until=2h", 400, "ends before it begins"),
        ("messages?destination=nope", 404, "does not exist"),
        ("messages/17", 400, "not a UUID"),
        (f"messages/{ids[0]}?seq=2", 404, "does not exist"),
        ("history?range=1y", 400, "Invalid range"),
        ("letters/0-9", 404, "no longer exists"),
        ("letters/7-1", 404, "not the ID"),
        (f"jobs/{uuid.uuid4()}", 404, "does not exist"),
        ("nothing", 404, "openapi.json"),
        ("stores", 404, "openapi.json"),
        ("repairs", 405, "method"),
    ]:
        assert text in api.get(path, status)["error"]
    for path, body, status in [
        ("repairs", {"action": "discard"}, 400),
        ("repairs", {"action": "edit", "failure": group, "patch": [{"op": "explode"}]}, 400),
        ("repairs", {"action": "discard", "failure": "gone"}, 404),
        ("repairs", {"action": "discard", "failure": group, "letters": ["0-1"]}, 400),
        ("repairs", {"action": "discard", "filter": {"state": "dead"}}, 400),
        ("reconciliations", {"destination": "log", "consumers": ["nobody"]}, 404),
        ("destinations/nope/pause", None, 404),
    ]:
        api.post(path, body, status)
    job = api.repair(action="discard", message=ids[0], destination="log", confirmed=True)
    assert job["state"] == "failed" and "it is unrouted" in job["error"]
    assert api.repair(action="discard", failure=group, seqs=[])["state"] == "failed"
    doubling = [{"op": "copy", "from": "/payload", "path": f"/payload/{n}"} for n in range(40)]
    assert "2 MiB" in api.repair(action="edit", failure=group, patch=doubling)["error"]
    job = api.repair(action="discard", failure=group)
    api.post(f"jobs/{job['id']}/cancel")
    api.post(f"jobs/{job['id']}/confirm", status=409)
    assert api.get("audit") == audit

    # A webhook has no ledger, so only the relay's own figures are reported.
    job = api.settled(api.post("reconciliations", {"destination": "hooks", "broker": False}, 202))
    assert job["report"]["verdict"] == "failed" and job["report"]["ledgers"] == []
    assert job["report"]["outbox"]["dead"] > 0

    # A plan keeps to the messages that it has counted.
    job = api.repair(action="discard", failure=group)
    [later] = stand.enqueue("orders.placed", [{"currency": "EURO"}])
    api.failures(3)
    assert api.settled(api.post(f"jobs/{job['id']}/confirm"))["result"]["done"] == 2
    assert [message["id"] for message in api.get("messages?state=dead")["messages"]] == [later]

    job = api.repair(action="resend", failure=group)
    stand.run("dead", "discard", "-d", "hooks", later)
    job = api.settled(api.post(f"jobs/{job['id']}/confirm"))
    assert "Nothing was changed" in job["error"]


def test_a_stopped_repair_cancels_its_queued_resends(stand: Stand) -> None:
    stand.enqueue("orders.placed", [{"currency": "EURO"}] * 3)
    [group] = stand.start().failures(3)
    api = stand.start("allow_actions = true", "ui")
    job = api.post("repairs", {"action": "resend", "failure": group["id"], "confirmed": True}, 202)
    wait_for(lambda: api.get("audit")["entries"][0]["action"] == "resend")
    job = api.settled(api.post(f"jobs/{job['id']}/cancel"))
    assert (job["state"], job["result"]["untouched"]) == ("cancelled", 3)
    assert stand.run("resend", "-d", "hooks", "--cancel")["cancelled"] == 0


@pytest.mark.parametrize("stand", ["postgres"], indirect=True)
def test_a_reader_login_is_enough_to_look_and_an_outage_is_reported(stand: Stand) -> None:
    [id] = stand.enqueue("orders.placed", [{"currency": "EURO"}])
    stand.start().failures(1)
    stand.stop()
    stand.sql("insert into @sample values (?, '{}')", [(stand.time(timedelta(hours=73)),)])
    stand.sql("""select @add_sample(now() - interval '2 min', '{"version": 1, "enqueued": 7}')""")
    kept = f"select count(*) from {stand.schema}.sample where minute < now() - interval '3 days'"
    assert stand.database.execute(kept).fetchone() == (0,)

    login, url = stand.schema, urlsplit(stand.store)
    stand.sql(f"create role {login} login password 'hush' in role outbox_reader")
    stand.store = url._replace(netloc=f"{login}:hush@{url.hostname}:{url.port}").geturl()
    api = stand.start("allow_actions = true", "ui")
    for path in ["overview", "doctor", "messages", "failures", "reconciliations", "audit"]:
        api.get(path)
    assert api.get("history?range=1h")["points"][0]["enqueued_per_second"] == 7
    assert len(api.get(f"messages/{id}")["deliveries"][0]["attempts"]) == 1
    assert "outbox_operator" in api.post("destinations/log/pause", status=409)["error"]

    stand.sql(f"alter role {login} nologin")
    stand.sql(
        f"select pg_terminate_backend(pid, 10000) from pg_stat_activity where usename = '{login}'"
    )
    error = api.get("messages", 503)["error"]
    assert "store" in error and "hush" not in error
    assert api.raw("GET", "livez").status == 200
    stand.sql(f"drop role {login}")

"""Runs docs/operations/sidecar.md, with a process for each container."""

import copy
import json
import re
import shlex
from pathlib import Path

import pytest
import yaml

from processes import Process
from service import PATIENCE
from support import listens, reserved_port, wait

PAGE = (Path(__file__).parents[2] / "docs/operations/sidecar.md").read_text()


def blocks(language):
    return re.findall(f"```{language}\n(.*?)```", PAGE, re.DOTALL)


POD, COMPOSE = (yaml.safe_load(block) for block in blocks("yaml"))
[SIDECAR] = POD["spec"]["initContainers"]
FIRST_FILE, SECOND_FILE = blocks("toml")
CATCH_UP, STATUS, APPLY = (shlex.split(block)[1:] for block in blocks("sh"))
[RENAME] = re.findall("`outbox (destination rename .*?)`", PAGE)


class Container(Process):
    """It has its own directory, and its own port in place of a network."""

    def __init__(self, service, name, file, broker):
        outbox = copy.copy(service.outbox)
        outbox.directory = service.outbox.directory / name
        outbox.directory.mkdir()
        (outbox.directory / "outbox.toml").write_text(file)
        self.port = service.stack.enter_context(reserved_port())
        variables = {v["name"]: v["value"].replace("9187", str(self.port)) for v in SIDECAR["env"]}
        secret = {"OUTBOX_STORE_URL": service.stores["a"].url, "BROKER_URL": broker}
        outbox.environment = outbox.environment | variables | secret
        super().__init__(outbox, name, [outbox.binary, *SIDECAR["args"]])
        service.launch(self)

    def says(self, text):
        wait(f"{text!r} from {self.name}", lambda: self.is_running() and text in self.output(), 90)
        return self

    def run(self, arguments, codes=(0,)):
        return " ".join(self.outbox.execute(arguments, "", codes).stdout.split())

    def probe(self):
        wait("the probe's port", lambda: self.is_running() and listens(self.port), PATIENCE)
        self.run(SIDECAR["livenessProbe"]["exec"]["command"][1:])


def test_compose_runs_the_same_container():
    relay = COMPOSE["services"]["relay"]
    assert relay["environment"] == {v["name"]: v["value"] for v in SIDECAR["env"]}
    assert (relay["image"], relay["command"]) == (SIDECAR["image"], SIDECAR["args"])


@pytest.mark.parametrize("service", ["postgres binary", "mysql binary"], indirect=True)
def test_steps(service):
    store = service.stores["a"]
    if store.url.startswith("mysql"):
        store.sql(f"drop database {store.name}")
        store.sql(f"create database {store.name}")
        store.connection.select_db(store.name)
    else:
        store.sql("drop schema outbox cascade")
    old = Container(service, "old", FIRST_FILE, "inbox:first").says("waiting for the store")
    old.probe()
    old.run(["relay", "--once"], codes=(6,))
    service.run("migrate")
    service.commit("orders")
    service.await_arrival("first")
    old.probe()

    service.commit("refunds")
    service.commit("orders")
    wait("the second order", lambda: len(service.queued("first")) == 2, PATIENCE)
    second = Container(service, "second", SECOND_FILE, "inbox:first")
    service.await_arrival("first")
    assert "no skipped messages" in second.run(CATCH_UP)

    third = Container(service, "third", SECOND_FILE, "inbox:second").says("stands by")
    third.probe()
    with service.traffic(["orders", "refunds"]):
        wait("the status", lambda: "second instead of first" in third.run(STATUS, range(10)), 90)
        old.stop()
        second.stop()
        service.await_use("second")
    service.await_arrival("first", "second")
    service.assert_exact(service.queued("first") + service.queued("second"))

    fourth = Container(service, "fourth", SECOND_FILE, "inbox:third").says("stands by")
    service.await_status("third instead of second")
    fourth.run(APPLY)
    with service.traffic(["orders"]):
        service.await_use("third")


@pytest.mark.parametrize(
    "service", ["postgres binary", "pooler binary", "mysql binary"], indirect=True
)
def test_renamed_destination_of_init_resends_nothing(service):
    log = service.outbox.directory / "log"
    service.run("init", "--broker", f"log:{log}")
    service.commit("orders", 3)
    assert "sent 3 messages" in service.run("relay", "--once")
    service.run(*RENAME.split())
    service.commit("orders", 2)
    relay = Container(service, "new", FIRST_FILE, f"log:{log}").says("leading")
    relay.stop()
    [ledger] = json.loads(relay.run(["reconcile", "-d", "shop", "--json"]))["ledgers"]
    assert (ledger["arrived"], ledger["duplicated"]) == (5, 0)


def test_relay_waits_for_a_database_that_is_down(service):
    with reserved_port() as port:
        service.stores["a"].url = f"postgres://shop@127.0.0.1:{port}/shop"
        relay = Container(service, "early", FIRST_FILE, "inbox:first")
        relay.says("waiting for the store").probe()
        relay.child.terminate()
        assert relay.child.wait(PATIENCE) == 0


@pytest.mark.parametrize("service", ["postgres binary", "mysql binary"], indirect=True)
def test_relay_waits_for_a_database_that_is_not_created_yet(service):
    store = service.stores["a"]
    store.url = store.url.replace(store.name, f"{store.name}_later")
    Container(service, "early", FIRST_FILE, "inbox:first").says("waiting for the store").probe()

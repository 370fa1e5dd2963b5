"""The rules for relays that differ (docs/reference/configuration.md), with real processes."""

import signal
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import groupby

import pytest

from service import PATIENCE, Version
from support import pause, reserved_port, wait

OLD = Version()
NEW = Version("inbox:second", ("orders", "refunds"))


def on(*settings):
    return pytest.mark.parametrize("service", settings, indirect=True)


ON_EACH_STORE = on("postgres binary", "mysql binary")
IN_EACH_MODE = on(
    *("postgres binary", "postgres embedded", "postgres many", "pooler binary"),
    *("mysql binary", "mysql embedded", "mysql many"),
)


def roll(service, relays, before, after):
    """Replaces two relays one by one. One of the old version restarts meanwhile."""
    new = [service.start(after)]
    relays[0].kill()
    restarted = service.start(before)
    relays[1].stop()
    new.append(service.start(after))
    service.await_use(before.broker.removeprefix("inbox:"))
    restarted.stop()
    return new


@IN_EACH_MODE
def test_deploy_and_rollback_each_switch_once(service):
    relays, topics = [service.start(OLD), service.start(OLD)], ["orders"]
    with service.traffic(topics):
        service.await_use("first")
        stray = service.start(replace(OLD, broker="inbox:laptop"))
        service.await_use("first")
        stray.stop()
        topics.append("refunds")
        relays = roll(service, relays, OLD, NEW)
        service.await_use("second")
        topics.remove("refunds")
        roll(service, relays, NEW, OLD)
        service.await_use("first")
    service.await_arrival("first", "second")

    first, second = service.queued("first"), service.queued("second")
    assert service.queued("laptop") == []
    assert sorted(first + second) == list(range(len(service.commits)))
    for queue in (first, second):
        assert service.by_key(queue) == service.by_key(sorted(queue))
    for store in service.stores:
        orders = [c for c in service.commits if (c.store, c.topic) == (store, "orders")]
        moved = [is_moved for is_moved, _ in groupby(c.number in second for c in orders)]
        assert moved == [False, True, False]
    assert "returned to its earlier broker" in service.status()


@IN_EACH_MODE
def test_new_topic_keeps_what_came_before_its_relay(service):
    service.start(OLD)
    service.commit("refunds", 12)
    with service.traffic(["orders", "refunds"]):
        service.await_use("first")
        service.start(replace(OLD, topics=NEW.topics))
        service.await_arrival("first")
        service.start(OLD)
        service.await_use("first")
    service.await_arrival("first")
    service.assert_exact(service.queued("first"))


@ON_EACH_STORE
def test_skipped_messages_are_reported_and_sent_once(service):
    service.start(OLD)
    service.commit("refunds", 5)
    service.commit("orders")
    wait("the order", lambda: service.queued("first"), PATIENCE)
    service.start(replace(OLD, topics=NEW.topics, catch_up=False))
    service.await_status('skipped 5 messages of "refunds"')
    assert "Nothing was changed" in service.run("destination", "catch-up", "shop", "--dry-run")
    assert "queued 5 skipped messages" in service.run("destination", "catch-up", "shop")
    assert "no skipped messages" in service.run("destination", "catch-up", "shop")
    service.await_arrival("first")
    service.assert_exact(service.queued("first"))
    assert "skipped" not in service.status()


@ON_EACH_STORE
def test_second_service_with_the_same_name_stands_by_and_alerts(service):
    shop = service.start(OLD)
    other = service.start(Version("inbox:other", ("invoices",)))
    service.await_status("it may be another service's")
    wait("the alert", lambda: "do not apply" in other.output(), PATIENCE)
    shop.stop()
    service.commit("orders")
    service.await_status("No running relay matches the declaration")
    service.start(OLD)
    service.await_arrival("first")
    assert service.queued("other") == []


@ON_EACH_STORE
def test_apply_moves_a_destination_beside_the_old_relays(service):
    service.start(OLD)
    with service.traffic(["orders"]):
        service.await_use("first")
        service.start(NEW)
        service.await_status("name is second instead of first")
        service.run("destination", "apply", "shop")
        service.await_use("second")
        service.await_status("name is first instead of second")
    service.await_arrival("first", "second")
    numbers = service.queued("first") + service.queued("second")
    service.assert_exact(list(dict.fromkeys(numbers)))


def test_reload_applies_at_once_alone_and_waits_beside_others(service):
    def reload(relay, version):
        path = relay.command[relay.command.index("--config") + 1]
        (service.outbox.directory / service.file(version)).replace(path)
        relay.child.send_signal(signal.SIGHUP)

    with service.traffic(["orders"]):
        one = service.start(OLD)
        service.await_use("first")
        reload(one, NEW)
        service.await_use("second")
        other = service.start(NEW)
        reload(one, OLD)
        service.await_status("name is first instead of second")
        service.await_use("second")
        reload(other, OLD)
        service.await_use("first")
    service.await_arrival("first", "second")


def test_destination_does_not_move_to_a_broker_that_fails_its_check(service):
    with reserved_port() as port:
        healthy = service.start(OLD)
        service.start(replace(OLD, broker=f"log://127.0.0.1:{port}"))
        healthy.stop()
        service.await_status("has failed its check")
        service.commit("orders")
        service.start(OLD)
        service.await_arrival("first")


@ON_EACH_STORE
def test_second_relay_of_one_name_takes_another(service):
    first = service.start(OLD, "twin")
    second = service.spawn(OLD, "twin")
    wait("a new name", lambda: "takes another" in second.output(), PATIENCE)
    first.kill()
    second.kill()
    # A relay that restarts after a kill gets its name back.
    third = service.spawn(OLD, "twin")
    service.commit("orders")
    service.await_arrival("first")
    assert third.is_running() and "takes another" not in third.output()


@on("postgres binary", "postgres embedded", "postgres many", "mysql binary")
def test_last_relay_delivers_before_it_stops(service):
    relay = service.start(OLD)
    service.commit("orders")
    service.await_arrival("first")
    relay.child.send_signal(signal.SIGSTOP)
    service.commit("orders", 20)
    relay.child.terminate()
    relay.child.send_signal(signal.SIGCONT)
    assert relay.child.wait(PATIENCE) == 0
    service.assert_exact(service.queued("first"))


def test_last_relay_also_delivers_what_a_slow_target_has_set_aside(service):
    arrived = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            arrived.append(int(self.rfile.read(int(self.headers["content-length"]))))
            pause(0.05)
            self.do_HEAD()

        def do_HEAD(self):
            self.send_response(204)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/{{topic}}"
        relay = service.start(Version(url, more="options.allow_private = true"))
        service.commit("orders")
        wait("the first message", lambda: arrived, PATIENCE)
        service.sql("begin")
        service.commit("orders", 240)
        service.sql("commit")
        wait("half of the messages", lambda: len(arrived) >= 140, PATIENCE)
        relay.child.terminate()
        assert relay.child.wait(PATIENCE) == 0
        server.shutdown()
    service.assert_exact(arrived)


def test_apply_removes_a_topic_only_for_a_named_relay(service):
    service.start(replace(OLD, topics=NEW.topics))
    service.start(OLD, "restarted")
    service.await_status("topics refunds removed")
    assert "--relay restarted" in service.run("destination", "apply", "shop", codes=(7,))
    service.run("destination", "apply", "shpo", codes=(8,))
    service.run("destination", "apply", "shop", "--relay", "restarted")
    service.await_status("topics refunds added")


def test_discard_ends_every_report_of_skipped_messages(service):
    service.start(OLD)
    service.commit("refunds")
    service.await_status("matched no destination")
    service.start(replace(OLD, topics=NEW.topics, catch_up=False))
    service.await_status("skipped 1 message")
    service.run("destination", "catch-up", "shop", "--discard")
    assert "refunds" not in service.status().replace("orders, refunds", "")


def test_further_address_of_one_broker_leads_without_a_warning(service):
    with reserved_port() as port, reserved_port() as other:
        versions = [replace(OLD, broker=f"log://127.0.0.1:{p}") for p in (port, other)]
        for version in versions:
            service.start(version)
        service.await_status("cannot lead")
        service.run("destination", "apply", "shop", "--same-broker")
        status = service.run("status", "--config", service.file(versions[1]), codes=range(10))
        assert "cannot lead" not in status and "would change" not in status


def test_last_relay_logs_what_it_cannot_deliver(service):
    with reserved_port() as port:
        relay = service.start(replace(OLD, broker=f"log://127.0.0.1:{port}"))
        service.commit("orders", 3)
        service.await_status("onnection refused")
        relay.child.terminate()
        assert relay.child.wait(PATIENCE) == 0
    assert "stopping with a backlog" in relay.output() and "waiting=3" in relay.output()


def test_standbys_keep_one_connection_each(service):
    service.start(OLD)
    service.commit("orders")
    service.await_arrival("first")
    for _ in range(9):
        service.start(replace(OLD, parameters="&application_name=standby"))
    query = """select count(*) from pg_stat_activity
                where datname = current_database() and application_name = 'standby'"""
    wait("one connection each", lambda: service.sql(query) == [(9,)], PATIENCE)

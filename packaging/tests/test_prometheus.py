"""Runs the rules and Grafana's queries in Prometheus, while it scrapes relays and a broker."""

import contextlib
import json
import re
from urllib.parse import urlencode

import pytest
import yaml

from servers import Broker, Database
from support import GRAFANA, RULES, Process, binary, free_address, get, panels, rules, run
from tools import tool

CONFIGURATION = """
[[destination]]
name = "orders"
topics = ["orders.*"]
broker = "log://{broker}"

[[destination]]
name = "search"
topics = ["products.*"]
broker = "log://{broker}"
paused = true

[[destination]]
name = "mail"
topics = ["mail.*"]
broker = "log://{closed}"
"""
MESSAGES = """
select outbox.enqueue('orders.placed', '{}'::jsonb);
select outbox.enqueue('orders.small', to_jsonb(repeat('x', 5000)));
select outbox.enqueue('products.changed', '{}'::jsonb);
select outbox.enqueue('mail.requested', '{}'::jsonb);
"""
VARIABLES = {
    "$namespace": ".*",
    "$job": "outbox-relay",
    "$destination": ".*",
    "$__rate_interval": "1m",
}
# These need a consumer, a prepared client or a scheduled reconciliation. test_sources.py finds
# them in the metric tables.
OPTIONAL = re.compile(r"outbox_(consumer_|relay_(consumer_|reconciled_|prepared_|undecided))")
# Only a relay with several stores exports these.
SEVERAL = re.compile(r"outbox_relay_(store|server_|visits_|wakes_|discovery_)")


class Prometheus(Process):
    def __init__(self, directory, jobs):
        configuration = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(RULES)],
            "scrape_configs": [
                {"job_name": job, "static_configs": [{"targets": targets}]}
                for job, targets in jobs.items()
            ],
        }
        (directory / "prometheus.yaml").write_text(yaml.safe_dump(configuration))
        self.address = free_address()
        flags = ["--config.file=prometheus.yaml", "--storage.tsdb.path=prometheus"]
        flags += [f"--web.listen-address={self.address}"]
        super().__init__([tool("prometheus"), *flags], directory, {})

    def api(self, path, **parameters):
        status, body = get(self.address, f"/api/v1/{path}?{urlencode(parameters)}")
        assert status == 200, f"{parameters}: {body}"
        return json.loads(body)["data"]

    def query(self, expression):
        return self.api("query", query=interpolated(expression))["result"]

    def active(self):
        """The alerts whose condition holds. Most are still pending."""
        return {alert["labels"]["alertname"]: alert for alert in self.api("alerts")["alerts"]}


def interpolated(expression):
    for name, value in VARIABLES.items():
        expression = expression.replace(name, value)
    return expression


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory):
    """One destination has a dead message, one is paused, and one has no broker."""
    directory = tmp_path_factory.mktemp("prometheus")
    relays = [free_address(), free_address()]
    with contextlib.ExitStack() as stack:
        db, broker = stack.enter_context(Database()), stack.enter_context(Broker(directory))
        jobs = {"outbox-relay": relays, "outbox-broker": [broker.http]}
        server = stack.enter_context(Prometheus(directory, jobs))
        text = CONFIGURATION.format(broker=broker.address, closed=free_address())
        (directory / "outbox.toml").write_text(text)
        store = {"OUTBOX_STORE_URL": db.url()}
        run(binary(), "migrate", cwd=directory, **store)
        broker.create_topic("orders.small", "--set", "max.message.bytes=1024")
        db.execute(MESSAGES)
        for address in relays:
            command = [binary(), "relay", "--listen", address]
            relay = stack.enter_context(Process(command, directory, store))
            relay.until_served(address, "/livez")
        server.until_served(server.address, "/-/ready")
        server.until(lambda: len(server.query("rate(up[1m])")) == 3, "two scrapes of each target")
        server.until(lambda: not server.query("up == 0"), "all targets were up")
        server.until(lambda: server.query("outbox_relay_check_state"), "the checks had run")
        expected = {"OutboxDeadMessages", "OutboxBrokerUnavailable"}
        server.until(lambda: expected <= set(server.active()), f"{expected} were active")
        yield server


@pytest.fixture(scope="module")
def many_stores(tmp_path_factory):
    """Two stores have a dead message each, one is not migrated, and two have no server."""
    directory = tmp_path_factory.mktemp("many_stores")
    relays, closed = [free_address(), free_address()], free_address()
    with contextlib.ExitStack() as stack:
        broker = stack.enter_context(Broker(directory))
        server = stack.enter_context(Prometheus(directory, {"outbox-relay": relays}))
        stores = {name: stack.enter_context(Database()) for name in ["eu", "us", "new"]}
        broker.create_topic("orders.small", "--set", "max.message.bytes=1024")
        for db in (stores["eu"], stores["us"]):
            run(binary(), "migrate", cwd=directory, OUTBOX_STORE_URL=db.url())
            db.execute(MESSAGES)
        urls = {name: db.url() for name, db in stores.items()}
        urls |= {name: f"postgres://relay@{closed}/{name}" for name in ["lost", "also_lost"]}
        text = "".join(f'stores.{name} = "{url}"\n' for name, url in urls.items())
        text += f'[[destination]]\nname = "all"\ntopics = ["*"]\nbroker = "log://{broker.address}"'
        (directory / "outbox.toml").write_text(text)
        for address in relays:
            command = [binary(), "relay", "--listen", address]
            stack.enter_context(Process(command, directory, {})).until_served(address, "/livez")
        server.until_served(server.address, "/-/ready")
        yield server


def test_several_stores_are_added_up_and_their_failures_are_named(many_stores):
    queries = {p["title"]: [t["expr"] for t in p.get("targets", [])] for p in panels()}

    def shown(title):
        results = [series for query in queries[title] for series in many_stores.query(query)]
        return {"".join(series["metric"].values()): series["value"][1] for series in results}

    def until_shown(title, expected):
        many_stores.until(lambda: expected.items() <= shown(title).items(), f"{title}: {expected}")

    until_shown("Dead", {"": "2"})
    until_shown("Stores with dead messages", {"eu": "1", "us": "1"})
    until_shown("Failing servers and stores", {"new": "1"})
    until_shown("State over time", {"all": "1"})
    many_stores.until(lambda: "OutboxServerUnavailable" in many_stores.active(), "the outage")
    many_stores.until(lambda: shown("Visits and wakes per second"), "two scrapes")
    used = set(re.findall(r"\boutbox_\w+", RULES.read_text() + GRAFANA.read_text()))
    exported = set(many_stores.api("label/__name__/values"))
    assert set(filter(SEVERAL.match, used)) - exported == set()


def test_real_failures_activate_their_alerts(prometheus):
    alerts = prometheus.active()
    assert alerts["OutboxBrokerUnavailable"]["labels"]["destination"] == "mail"
    dead = alerts["OutboxDeadMessages"]["annotations"]["description"]
    assert dead.startswith("Dead messages of destination orders: 1.")


def test_every_rule_evaluates_and_its_text_expands(prometheus):
    groups = prometheus.api("rules")["groups"]
    health = {rule["name"]: rule["health"] for group in groups for rule in group["rules"]}
    assert health == dict.fromkeys(rules(), "ok")
    assert "Expanding alert template failed" not in prometheus.output()


def test_every_metric_is_exported(prometheus):
    used = set(re.findall(r"\boutbox_\w+", RULES.read_text() + GRAFANA.read_text()))
    missing = used - set(prometheus.api("label/__name__/values"))
    required = {name for name in missing if not OPTIONAL.match(name)}
    assert required == set(filter(SEVERAL.match, used))


def test_every_grafana_query_returns_series_with_the_labels_of_its_legend(prometheus):
    for panel in panels():
        for target in panel.get("targets", []):
            result = prometheus.query(target["expr"])
            first = re.search(r"\boutbox_\w+|$", target["expr"])[0]
            assert result or OPTIONAL.match(first) or SEVERAL.match(first), panel["title"]
            legend = set(re.findall(r"{{(\w+)}}", target.get("legendFormat", "")))
            assert all(legend <= set(series["metric"]) for series in result), panel["title"]
    for annotation in json.loads(GRAFANA.read_text())["annotations"]["list"]:
        prometheus.query(annotation["expr"])


def test_grafana_overview_counts_each_destination_once(prometheus):
    queries = {panel["title"]: panel["targets"][0]["expr"] for panel in panels()[:10]}

    def shown():
        titles = ["Relays up", "Dead", "Broker outages"]
        stats = [prometheus.query(queries[title])[0]["value"][1] for title in titles]
        states = prometheus.query(queries["Destinations"])
        return stats, {series["metric"]["destination"]: series["value"][1] for series in states}

    # A destination has no leader for a moment when the second relay takes it over.
    expected = ["2", "1", "1"], {"search": "0", "orders": "1", "mail": "2"}
    prometheus.until(lambda: shown() == expected, f"the overview showed {expected}")


def test_grafana_variables_list_the_jobs_and_destinations(prometheus):
    values = {}
    for variable in json.loads(GRAFANA.read_text())["templating"]["list"]:
        if query := re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]):
            series = {"match[]": interpolated(query[1])}
            values[variable["name"]] = prometheus.api(f"label/{query[2]}/values", **series) or []
    assert values == {
        "namespace": [],
        "job": ["outbox-relay"],
        "destination": ["mail", "orders", "search"],
    }

"""Reads compose.yaml with Docker Compose, and runs its services' commands without containers."""

import json
import re
import shlex
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import yaml

from servers import Container, execute
from support import ROOT, run, unique
from tools import compose, tool


@pytest.fixture(scope="module")
def project():
    command = ["--file", ROOT / "compose.yaml", "--profile", "monitoring", "config"]
    return json.loads(run(*compose(), *command, "--format", "json"))


class Stack:
    """The project, with the test's PostgreSQL, and the bundled broker in place of Kafka."""

    def __init__(self, project, db, broker, directory):
        self.project, self.services = project, project["services"]
        self.db, self.broker, self.directory = db, broker, directory
        self.logins = {name: db.login_name(name) for name in ["shop", "relay", "dashboard"]}

    def sql(self, text):
        return re.sub(r"\b(role|to) (\w+)", lambda m: f"{m[1]} {self.logins[m[2]]}", text)

    def local(self, value):
        url = urlsplit(value)
        if url.scheme == "postgres":
            assert url.hostname == "postgres"
            assert url.path == "/" + self.services["postgres"]["environment"]["POSTGRES_DB"]
            is_superuser = url.username == "postgres"
            return self.db.url(None if is_superuser else self.logins[url.username], url.password)
        if url.scheme == "kafka":
            assert (
                f"//{url.netloc}"
                in self.services["kafka"]["environment"]["KAFKA_ADVERTISED_LISTENERS"]
            )
            return f"kafka://{self.broker.address}"
        return value

    def container(self, name):
        service = self.services[name]
        variables = {key: self.local(value) for key, value in service["environment"].items()}
        arguments = service.get("command") or dockerfile_command()
        return Container(self.directory / name, arguments, variables, files(self.project, name))

    def prepare(self):
        """Runs the services that the relay and the dashboard depend on."""
        [script] = files(self.project, "postgres").values()
        self.db.execute(self.sql(script))
        self.container("migrate").run()
        _, url, *commands = self.services["rights"]["command"]
        for command in commands:
            execute(self.local(url), self.sql(command.removeprefix("--command=")))
        topics = self.services["topics"]["command"]
        self.broker.create_topic(topics[topics.index("--topic") + 1])


def files(project, name):
    service = project["services"][name]
    binds = [volume for volume in service.get("volumes", []) if volume["type"] == "bind"]
    return {bind["target"]: Path(bind["source"]).read_text() for bind in binds} | {
        config["target"]: project["configs"][config["source"]]["content"]
        for config in service.get("configs", [])
    }


def dockerfile_command():
    return json.loads(re.search(r"^CMD (.*)", (ROOT / "Dockerfile").read_text(), re.M)[1])


@pytest.fixture
def stack(project, db, broker, tmp_path):
    stack = Stack(project, db, broker, tmp_path)
    stack.prepare()
    return stack


def test_ports_are_published_only_on_loopback(project):
    ports = [port for service in project["services"].values() for port in service.get("ports", [])]
    assert {port["host_ip"] for port in ports} == {"127.0.0.1"}


def test_relay_delivers_the_order_of_the_shop_and_serves_the_scraped_port(stack):
    script = stack.services["shop"]["command"][-1]
    _, _, _, url, _, order, *_ = shlex.split(script)
    execute(stack.local(url), order)
    relay = stack.container("relay")
    assert relay.check_configuration() == ""
    prometheus = yaml.safe_load(stack.project["configs"]["prometheus.yml"]["content"])
    [target] = prometheus["scrape_configs"][0]["static_configs"][0]["targets"]
    with relay.start() as process:
        process.until_sent(relay.ports[int(target.removeprefix("relay:"))], 1)
        assert relay.run("health").startswith("alive")
        process.stop()


def test_dashboard_is_healthy_once_the_documented_command_has_added_a_user(stack):
    manual = (ROOT / "docs/guides/install.md").read_text()
    command, add = re.search(r"(docker compose run .* dashboard (ui user add .*))", manual).groups()
    assert command in (ROOT / "compose.yaml").read_text()
    service, dashboard = stack.services["dashboard"], stack.container("dashboard")
    [volume] = [volume for volume in service["volumes"] if volume["type"] == "volume"]
    assert service["environment"]["OUTBOX_UI_USERS_FILE"].startswith(volume["target"] + "/")
    dashboard.run(*add.split(), "--password-stdin", stdin=unique("password"))
    assert dashboard.check_configuration() == ""
    [port] = service["ports"]
    address = dashboard.ports[port["target"]]
    with dashboard.start() as process:
        process.until_served(address, "/livez", {"Host": f"localhost:{port['published']}"})
        _, _, *check, checked = service["healthcheck"]["test"]
        assert checked == f"127.0.0.1:{port['target']}"
        assert dashboard.run(*check, address).startswith("alive")
        process.stop()


def test_prometheus_accepts_its_configuration_and_finds_the_rules(project, tmp_path):
    for path, content in files(project, "prometheus").items():
        (tmp_path / Path(path).relative_to("/etc/prometheus")).write_text(content)
    assert "rules found" in run(tool("promtool"), "check", "config", tmp_path / "prometheus.yml")


def test_grafana_is_provisioned_from_the_directory_of_the_dashboard(project):
    mounted = files(project, "grafana")
    provider = yaml.safe_load(mounted["/etc/grafana/provisioning/dashboards/outbox.yaml"])
    directory = provider["providers"][0]["options"]["path"]
    assert json.loads(mounted[f"{directory}/outbox.json"])["uid"] == "outbox"

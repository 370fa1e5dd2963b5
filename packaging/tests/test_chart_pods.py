"""Runs the binary with the arguments, variables and files of the chart's pods, and probes it."""

import json

import pytest

from chart import container, documented_values, pod, render
from servers import Container, Database, MySqlDatabase
from support import binary, free_address, get, request, run, unique

PREPARED = """
[[prepared.client]]
name = "shop"
token = {{ env = "SHOP_TOKEN" }}
topics = ["orders"]
check_url = "http://{address}/{{id}}"
"""


class Release:
    """Rendered objects, and the Secrets that a user would have created."""

    def __init__(self, directory, values, secrets):
        self.directory, self.objects, self.secrets = directory, render(values), secrets

    def container(self, name):
        item = self.objects[name]
        root = self.directory / unique("pod")
        return Container(root, container(item)["args"], self.variables(item), self.files(item))

    def variables(self, item):
        variables = {}
        for source in container(item).get("envFrom", []):
            variables |= self.secrets[source["secretRef"]["name"]]
        for entry in container(item)["env"]:
            key = entry.get("valueFrom", {}).get("secretKeyRef")
            variables[entry["name"]] = (
                self.secrets[key["name"]][key["key"]] if key else entry["value"]
            )
        return variables

    def files(self, item):
        volumes = {volume["name"]: volume for volume in pod(item)["spec"]["volumes"]}
        return {
            f"{mount['mountPath']}/{path}": content
            for mount in container(item)["volumeMounts"]
            for path, content in self.contents(volumes[mount["name"]]).items()
        }

    def contents(self, volume):
        if "configMap" in volume:
            name = volume["configMap"]["name"].removeprefix("shop-outbox-")
            return self.objects[f"ConfigMap/{name}"]["data"]
        if "secret" in volume:
            data = self.secrets[volume["secret"]["secretName"]]
            return {item["path"]: data[item["key"]] for item in volume["secret"]["items"]}
        return {}

    def address(self, name, running, port):
        ports = {p["name"]: p["containerPort"] for p in container(self.objects[name])["ports"]}
        return running.ports[ports[port]]

    def pass_probes(self, name, running, process):
        for kind in ["startupProbe", "livenessProbe", "readinessProbe"]:
            probe = container(self.objects[name])[kind]["httpGet"]
            process.until_served(self.address(name, running, probe["port"]), probe["path"])


@pytest.fixture
def install(db, tmp_path):
    """Runs the migration job as the owner, and grants the relays' login its roles."""

    def install(values, broker, secrets=None):
        login = db.login_name("relay")
        db.execute(f"create role {login} login password 'relay'")
        relay = {"DATABASE_URL": db.url(login, "relay"), "BROKER_URL": f"kafka://{broker}"}
        secrets = {
            "outbox": relay | {"SHOP_TOKEN": unique("token")},
            "outbox-owner": {"DATABASE_URL": db.url()},
        } | (secrets or {})
        common = {key: documented_values()[key] for key in ["store", "envFrom", "migration"]}
        release = Release(tmp_path, common | values, secrets)
        release.container("Job/migrate").run()
        db.execute(f"grant outbox_relay, outbox_operator to {login}")
        return release

    return install


def test_documented_release_migrates_delivers_and_is_scraped(install, db, broker):
    values = {key: documented_values()[key] for key in ["config", "serviceMonitor"]}
    release = install(values, broker.address)
    broker.create_topic("orders")
    db.execute("select outbox.enqueue('orders', '{}'::jsonb)")
    relay = release.container("Deployment/relay")
    relay.check_configuration()
    with relay.start() as process:
        release.pass_probes("Deployment/relay", relay, process)
        [endpoint] = release.objects["ServiceMonitor/relay"]["spec"]["endpoints"]
        ports = release.objects["Service/relay"]["spec"]["ports"]
        [target] = [port["targetPort"] for port in ports if port["name"] == endpoint["port"]]
        address = release.address("Deployment/relay", relay, target)
        process.until_sent(address, 1)
        assert "outbox_relay_beats_total" in get(address, endpoint["path"])[1]
        assert "orders: ok" in release.container("Pod/test").run()
        # An upgrade runs the job again while the old relays deliver.
        release.container("Job/migrate").run()
        process.stop()


def test_documented_release_migrates_and_delivers_on_mysql(broker, tmp_path):
    values = {key: documented_values()[key] for key in ["store", "envFrom", "migration", "config"]}
    with MySqlDatabase() as db:
        secrets = {
            "outbox": {"DATABASE_URL": db.login_url(), "BROKER_URL": f"kafka://{broker.address}"},
            "outbox-owner": {"DATABASE_URL": db.owner_url()},
        }
        release = Release(tmp_path, values, secrets)
        release.container("Job/migrate").run()
        db.execute(f"grant {db.name}_outbox_operator to {db.name}")
        db.execute(f"set default role {db.name}_outbox_operator to {db.name}")
        broker.create_topic("orders")
        db.execute("call outbox_enqueue('orders', '{}', null)")
        relay = release.container("Deployment/relay")
        with relay.start() as process:
            release.pass_probes("Deployment/relay", relay, process)
            process.until_sent(release.address("Deployment/relay", relay, "metrics"), 1)
            assert "orders: ok" in release.container("Pod/test").run()
            release.container("Job/migrate").run()
            process.stop()


def test_several_stores_migrate_and_deliver_although_one_is_broken(db, broker, tmp_path):
    with Database() as tenant:
        db.execute("create table tenant (name text)")
        db.execute(f"insert into tenant values ('{tenant.name}'), ('{unique('dropped')}')")
        login = db.login_name("relay")
        db.execute(f"create role {login} login password 'relay'")
        db.execute(f"grant select on tenant to {login}")

        def urls(*login):
            tenants = db.url(*login).replace(db.name, "{store}")
            return {"SHOP_URL": db.url(*login), "TENANT_URL": tenants}

        relays = urls(login, "relay") | {"BROKER_URL": f"kafka://{broker.address}"}
        values = {"store": {}} | documented_values("Several stores")
        release = Release(tmp_path, values, {"outbox": relays, "outbox-owner": urls()})
        release.container("Job/migrate").run()
        db.execute(f"grant outbox_relay, outbox_operator to {login}")
        broker.create_topic("orders")
        for store in (db, tenant):
            store.execute("select outbox.enqueue('orders', '{}'::jsonb)")
        relay = release.container("Deployment/relay")
        with relay.start() as process:
            release.pass_probes("Deployment/relay", relay, process)
            process.until_sent(release.address("Deployment/relay", relay, "metrics"), 2)
            process.stop()


def test_cron_job_delivers_and_exits(install, db, broker):
    release = install(documented_values("On a schedule"), broker.address)
    broker.create_topic("orders")
    db.execute("select outbox.enqueue('orders', '{}'::jsonb)")
    job = release.container("CronJob/relay")
    job.run()
    [destination] = json.loads(job.run("status", "--json"))["destinations"]
    assert (destination["cursor"], destination["owner"]) == (1, None)


def test_probes_pass_during_a_broker_outage(install, db):
    release = install({}, free_address())
    db.execute("select outbox.enqueue('orders', '{}'::jsonb)")
    relay = release.container("Deployment/relay")
    with relay.start() as process:
        address = release.address("Deployment/relay", relay, "metrics")
        process.until(lambda: '"outage"' in get(address, "/readyz")[1], "the outage began")
        release.pass_probes("Deployment/relay", relay, process)


def test_every_pod_uses_the_configured_schema_and_accepts_prepared_clients(install, db, broker):
    config = '[store]\nschema = "events"\n' + documented_values()["config"]
    config += PREPARED.format(address=free_address())
    # As an editor on Windows saves it.
    values = {"config": "\ufeff" + config.replace("\n", "\r\n"), "prepared": {"enabled": True}}
    release = install(values, broker.address)
    db.execute("select from events.message")
    assert "store: ok" in release.container("Pod/test").run()
    relay = release.container("Deployment/relay")
    relay.check_configuration()
    with relay.start() as process:
        address = release.address("Deployment/relay", relay, "prepared")
        token = release.secrets["outbox"]["SHOP_TOKEN"]
        process.until_served(address, "/v1/openapi.json", {"Authorization": f"Bearer {token}"})


def test_relay_knows_every_variable_and_logs_json(install, broker):
    release = install({"log": {"filter": "info"}}, broker.address)
    relay = release.container("Deployment/relay")
    assert relay.check_configuration() == ""
    with relay.start() as process:
        release.pass_probes("Deployment/relay", relay, process)
        process.stop()
        lines = process.output().splitlines()
    assert lines and all(isinstance(json.loads(line), dict) for line in lines)


def test_dashboard_passes_its_probes_and_tells_the_ingress_clients_apart(install, broker, tmp_path):
    users, password = tmp_path / "users", unique("password")
    add = ["ui", "user", "add", "admin", "--role", "operator", "--password-stdin"]
    run(binary(), *add, cwd=tmp_path, stdin=password, OUTBOX_UI_USERS_FILE=str(users))
    values = documented_values()["ui"] | {"pathPrefix": "/outbox"}
    values["trustedProxies"] += ["127.0.0.1"]
    release = install({"ui": values}, broker.address, {"outbox-ui": {"users": users.read_text()}})
    ui = release.container("Deployment/ui")
    assert ui.check_configuration() == ""
    with ui.start() as process:
        release.pass_probes("Deployment/ui", ui, process)
        address = release.address("Deployment/ui", ui, "http")
        [rule] = release.objects["Ingress/ui"]["spec"]["rules"]
        page = rule["http"]["paths"][0]["path"] + "/"
        assert get(address, page, {"Host": rule["host"]})[0] == 200
        assert get(address, page, {"Host": "other.invalid"})[0] == 403

        def log_in(forwarded_for, password):
            headers = {"Content-Type": "application/json", "X-Forwarded-For": forwarded_for}
            body = json.dumps({"user": "admin", "password": password})
            return request("POST", address, f"{page}api/v1/session", headers, body)[0]

        assert [log_in("192.0.2.1", "mistyped") for _ in range(5)] == [401] * 5
        # The Ingress appends the real address to the one that the client states.
        assert log_in("192.0.2.2, 192.0.2.1", password) == 429
        assert log_in("192.0.2.2", password) == 200
        process.stop()

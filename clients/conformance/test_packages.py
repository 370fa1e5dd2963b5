"""Each package passes its own checks, installs outside the checkout and runs its quickstart."""

import contextlib
import fcntl
import shutil
import signal
from pathlib import Path

import pytest

from brokers import Kafka
from database import Database, as_superuser, url
from support import CLIENTS, DOWNLOADS, ROOT, check, outbox, run, unique, variable

# What an install of a broker's client leaves in a service's directory.
BROKER_LIBRARIES = [
    "amqp-client-*.jar",
    "amqplib",
    "confluent_kafka",
    "kafka-clients-*.jar",
    "kafka-javascript",
    "kafkajs",
    "pika",
]


def dist(*arguments, **variables):
    """Runs `cargo xtask dist` without Cargo, which would wait for other builds."""
    xtask = Path(variable("OUTBOX_TEST_BINARY")).with_name("xtask")
    run(xtask, "dist", *arguments, **variables, **DOWNLOADS)


def test_own_checks_pass(package):
    check(package)


def test_schema_script_is_current():
    printed = outbox("migrate", "--print", "--repeatable")
    assert printed == (CLIENTS / "schema.sql").read_text(), "Hint: run `cargo xtask schema`"


def test_this_suite_passes_its_linter():
    suite = CLIENTS / "conformance"
    run(suite / ".venv/bin/ruff", "check", cwd=suite)
    run(suite / ".venv/bin/ruff", "format", "--check", cwd=suite)


@pytest.fixture(scope="session")
def repository(tmp_path_factory):
    """The URL of a git repository with the working tree's files, committed or not."""
    directory = tmp_path_factory.mktemp("repository") / "outbox.git"
    listed = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=ROOT)
    for name in filter(None, listed.split("\0")):
        # The file may be deleted but still tracked, or a temporary file of another worker's build.
        with contextlib.suppress(FileNotFoundError):
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, directory / name, follow_symlinks=False)
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.invalid"]
    run(*git, "init", "--quiet", "--initial-branch=main", cwd=directory)
    run(*git, "add", "--all", cwd=directory)
    run(*git, "commit", "--quiet", "--no-gpg-sign", "--message=snapshot", cwd=directory)
    return directory.as_uri()


@pytest.fixture
def owner_url():
    """An empty database whose owner has a password and may not create roles."""
    name = unique("owner")
    database = Database()
    as_superuser(f"create role {name} login password '{name}'")
    as_superuser(f"alter database {database.name} owner to {name}")
    yield url(database.name, name)
    database.drop()
    as_superuser(f"drop role {name}")


@pytest.fixture
def orders(tmp_path_factory):
    """A new topic `orders` and no group `billing`. The quickstarts take turns with both."""
    with (tmp_path_factory.getbasetemp().parent / "orders.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with contextlib.closing(Kafka("orders")) as broker:
            broker.delete_group("billing")
            yield broker


@pytest.fixture
def quickstart(owner_url, spawn, tmp_path):
    """Runs a client's quickstart with a binary. `source` and `file` go to the client's runner."""

    def follow(binary, client, source, *file, broker="inbox:billing", **more):
        variables = {"DATABASE_URL": owner_url, "BROKER_URL": broker}
        run(binary, "init", "--store", owner_url, "--broker", broker, cwd=tmp_path, **variables)
        relay = spawn(binary, "relay", OUTBOX_RELAY_LISTEN="127.0.0.1:0", **variables)
        service = tmp_path / "service"
        service.mkdir()
        install = [client / "conformance/quickstart", source, service, *file]
        run(*install, cwd=service, **more, **variables, **DOWNLOADS)
        if broker.startswith("inbox:"):
            assert [path for name in BROKER_LIBRARIES for path in service.rglob(name)] == []
        consumer = spawn(service / "consume", **variables)
        consumer.until(lambda: "order 42" in consumer.output(), "the consumer applies it")
        # A consumer that the signal kills stays in its group until its session expires. The JVM
        # exits with 128 + SIGTERM after its shutdown hooks.
        consumer.terminate()
        assert consumer.exit_code() in (0, 128 + signal.SIGTERM)
        relay.kill()

    return follow


@pytest.mark.parametrize("source", ["package", "git"])
def test_quickstart_runs(built, source, quickstart, request):
    git = {"OUTBOX_GIT": request.getfixturevalue("repository")} if source == "git" else {}
    quickstart(variable("OUTBOX_TEST_BINARY"), built, source, **git)


def test_quickstart_runs_with_kafka(built, orders, quickstart):
    quickstart(variable("OUTBOX_TEST_BINARY"), built, "package", broker=orders.url)
    assert orders.unacknowledged(unique("nobody")) == 1

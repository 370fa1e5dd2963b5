"""Each package passes its own checks. The fixtures serve the tests that install one."""

import contextlib
import fcntl
import shutil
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
    """A new topic `orders` without the examples' groups. Tests take turns with it."""
    with (tmp_path_factory.getbasetemp().parent / "orders.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with contextlib.closing(Kafka("orders")) as broker:
            broker.delete_group("billing")
            broker.delete_group("receipts")
            yield broker

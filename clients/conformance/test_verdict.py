"""What `status`, `doctor`, `reconcile` and the alerts report about routing, restores and locks."""

import json
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from brokers import record
from database import MySql
from scenario import Db, Start
from support import CLIENTS, TIMEOUT_SECONDS, Process, build, until, variable

pytestmark = [
    pytest.mark.parametrize("db", ["postgres", "mysql"], indirect=True),
    pytest.mark.xdist_group("python"),
]

CONSUMER = """
import datetime, sqlalchemy, sys
from commitsend.consumer import Consumer, Database

def handle(message, tx):
    if message.topic == "refunds":
        raise LookupError("no VAT rate")

name, url = sys.argv[1:]
url = url.replace("mysql:", "mysql+pymysql:").replace("postgres:/", "postgresql+psycopg:/")
database = Database.sqlalchemy(sqlalchemy.create_engine(url))
Consumer(name, handle, database=database, report_interval=datetime.timedelta(seconds=1)).run()
"""


class Operator:
    """Runs commands beside one configuration file."""

    def __init__(self, db: Db, directory: Path, spawn: Start) -> None:
        self.db, self.spawn, self.file = db, spawn, directory / "outbox.toml"
        self.configure("inbox:billing")

    def configure(self, broker: str, more: str = "") -> None:
        self.file.write_text(
            f'[store]\nurl = "{self.db.url}"\n'
            f'[[destination]]\nname = "main"\ntopics = ["*"]\nbroker = "{broker}"\n{more}'
        )

    def run(self, line: str, code: int = 0) -> str:
        command = [variable("OUTBOX_TEST_BINARY"), *line.split()]
        done = subprocess.run(
            command, cwd=self.file.parent, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout if "--json" in line else done.stdout + done.stderr

    def start(self, line: str) -> Process:
        return self.spawn(variable("OUTBOX_TEST_BINARY"), *line.split())

    def problems(self, check: str) -> str:
        found = json.loads(self.run("status --json"))["problems"]
        return "\n".join(f"{p['text']} {p['cure']}" for p in found if p["check"] == check)

    def deliver(self, topic: str = "orders") -> str:
        self.db.enqueue(topic, record("key", 0))
        return self.run("relay --once")

    def relay(self) -> Process:
        return self.spawn(
            variable("OUTBOX_TEST_BINARY"), "relay", OUTBOX_RELAY_LISTEN="127.0.0.1:0"
        )

    def consumer(self, name: str, db: Db) -> Process:
        build(CLIENTS / "python")
        return self.spawn(CLIENTS / "python/.venv/bin/python", "-c", CONSUMER, name, db.url)


@pytest.fixture
def operator(db: Db, tmp_path: Path, spawn: Start) -> Operator:
    return Operator(db, tmp_path, spawn)


@contextmanager
def holding(db: Db, statement: str) -> Iterator[str]:
    """Runs a statement in a transaction that stays open. Yields the command that would end it."""
    holder: Any = db.session()
    with closing(holder.connection):
        holder.execute("begin")
        holder.execute(statement)
        if isinstance(db, MySql):
            yield f"kill {holder.value('select connection_id()')}`"
        else:
            yield f"pg_terminate_backend({holder.value('select pg_backend_pid()')})"


def execute(db: Db, *statements: str) -> None:
    session: Any = db.session()
    with closing(session.connection):
        for statement in statements:
            session.execute(statement)


def test_failing_handler_is_reported_with_its_error(db: Db, operator: Operator) -> None:
    operator.deliver("refunds")
    consumer = operator.consumer("billing", db)
    consumer.until(lambda: db.value("select max(attempts) from outbox.inbox_deferred"), "it fails")
    assert "no VAT rate" in operator.problems("consumers")
    assert "`outbox retry billing --all`" in operator.run("doctor")
    relay = operator.relay()
    relay.until(lambda: "is retrying 1 message" in relay.output(), "the alert fires")
    assert "no VAT rate" not in relay.output()


def test_hint_for_an_unfed_consumer_adds_it(db: Db, operator: Operator) -> None:
    operator.deliver()
    before, consumer = operator.file.read_text(), operator.consumer("Mail.v2", db)
    consumer.until(lambda: "Hint:" in consumer.output(), "it warns")
    assert "`outbox init --consumer Mail.v2" in operator.problems("consumers")
    assert "`outbox init --consumer Mail.v2" in operator.run("failures")
    assert "`outbox init --consumer Mail.v2" in operator.run("relay --once")
    operator.run("init --consumer a/b", code=3)
    operator.run("init --consumer main", code=7)
    operator.run("init --consumer Mail.v2 --store sqlite:other.db", code=7)
    assert operator.file.read_text() == before
    for action in ("extended", "unchanged"):
        report = json.loads(operator.run("init --consumer Mail.v2 --json"))
        assert report["file"]["action"] == action
    assert operator.file.read_text().startswith(before)
    operator.run("relay --once")
    consumer.until(lambda: db.count("inbox") == 1, "it is fed")
    consumer.until(lambda: "Mail.v2" not in operator.problems("consumers"), "its report says so")


def test_idle_destination_announces_itself(other_db: Db, operator: Operator) -> None:
    operator.configure("inbox:billing", f'options.database = "{other_db.url}"')
    operator.relay().until(lambda: other_db.count("inbox_fence") == 1, "its fence is stored")


def test_restore_is_noticed_although_every_process_restarts(
    other_db: Db, operator: Operator
) -> None:
    def apply(count: int) -> None:
        consumer = operator.consumer("billing", other_db)
        consumer.until(lambda: other_db.count("inbox") == count, "it has applied all")
        consumer.until(lambda: other_db.count("inbox_consumer"), "it has reported")
        consumer.stop()

    operator.configure("inbox:billing", f'options.database = "{other_db.url}"')
    operator.deliver()
    apply(1)
    other_db.execute("create table backup as select * from outbox.inbox")
    operator.deliver()
    apply(2)
    assert "went back in time" not in operator.run("relay --once")

    other_db.execute("truncate outbox.inbox")
    other_db.execute("insert into outbox.inbox select * from backup")
    assert "went back in time" in operator.deliver()
    apply(2)
    operator.run("relay --once")
    assert "--resend --wait" in operator.problems("restored")

    operator.run("resend -d main --since 1h --yes")
    operator.run("relay --once")
    apply(3)
    operator.run("relay --once")
    assert operator.problems("restored") == ""


def test_reconcile_expects_only_later_messages_in_another_kind_of_broker(
    operator: Operator,
) -> None:
    def reconcile(code: int) -> tuple[int, int, str]:
        report = json.loads(operator.run("reconcile --broker --since 1h --json", code))
        [broker] = report["ledgers"]
        return broker["arrived"], broker["missing"], "".join(report["notes"])

    operator.deliver()
    operator.deliver("retired")
    operator.configure("log:./one")
    operator.deliver()
    operator.configure("log:./one", 'on_dead = "skip"')
    operator.deliver()
    arrived, missing, notes = reconcile(0)
    assert (arrived, missing) == (2, 0)
    assert "was inbox:billing until" in notes and "2 earlier message(s)" in notes

    # This one may replace a lost broker.
    operator.configure("log:./two")
    operator.deliver()
    assert reconcile(1)[:2] == (1, 2)


@pytest.mark.parametrize("table", ["message", "timer", "inbox_deferred"])
def test_diagnostics_name_the_session_that_a_migration_waits_for(
    db: Db, operator: Operator, table: str
) -> None:
    operator.deliver()
    is_waiting = "state regexp 'lock'" if isinstance(db, MySql) else "wait_event_type = 'Lock'"
    # MySQL rejects a waiting read if its table is rebuilt, as for a new column.
    change = "comment 'changed'" if isinstance(db, MySql) else "add column extra integer"
    with ThreadPoolExecutor() as pool, holding(db, f"select 1 from outbox.{table}") as repair:
        pool.submit(execute, db, f"alter table outbox.{table} {change}")
        until(lambda: db.sessions(is_waiting), "the migration waits")
        assert repair in operator.run("doctor", code=1)
        status, reconcile = operator.start("status"), operator.start("reconcile --since=1h")
        until(lambda: repair in status.output(), "status names the session")
        if table != "timer":
            reconcile.until(lambda: repair in reconcile.output(), "reconcile names the session")
    assert status.exit_code() == 0, status.output()
    assert reconcile.exit_code() == 0, reconcile.output()


@pytest.mark.parametrize("line", ["status", "config check --connect"])
def test_released_commands_wait_for_a_lock(db: Db, operator: Operator, line: str) -> None:
    operator.deliver()
    mode = "write" if isinstance(db, MySql) else ""
    with holding(db, f"lock table outbox.destination {mode}") as repair:
        command = operator.start(line)
        command.until(lambda: repair in command.output(), "it names the session")
    assert command.exit_code() == 0, command.output()


def test_login_without_monitoring_privileges_sees_the_lock(db: Db, operator: Operator) -> None:
    if isinstance(db, MySql):
        db.execute(f"grant {db.name}_outbox_reader to {db.writer}")
        mode, words = "write", "cannot identify"
    else:
        for objects in ("tables", "sequences", "functions"):
            db.execute(f"grant all on all {objects} in schema outbox to outbox_writer")
        mode, words = "", "pg_terminate_backend"
    with holding(db, f"lock table outbox.message {mode}"):
        assert words in operator.run(f"doctor --store {db.consumer_url}", code=1)


def test_doctor_names_the_holder_of_a_row_and_not_its_victims(db: Db, operator: Operator) -> None:
    execute(db, "create table stock (n integer)", "insert into stock values (0)")
    update = "update stock set n = n + 1"
    with ThreadPoolExecutor() as pool, holding(db, update) as repair:
        for _ in range(3):
            pool.submit(execute, db, "begin", "select 1 from outbox.inbox", update)
        assert repair in until(lambda: operator.problems("locks"), "the wait is reported")


@pytest.mark.parametrize("table", ["inbox_deferred", "message"])
def test_alert_names_the_lock_and_no_broker(db: Db, operator: Operator, table: str) -> None:
    operator.deliver()
    db.enqueue("orders", record("key", 1))
    relay = operator.relay()
    relay.until(lambda: db.count("inbox_deferred") == 2, "the relay delivers")

    def alerts(kind: str = "") -> str:
        lines = relay.output().splitlines()
        return "\n".join(line for line in lines if "alert:" in line and kind in line)

    mode = "write" if isinstance(db, MySql) else ""
    with ThreadPoolExecutor() as pool, holding(db, f"lock table outbox.{table} {mode}") as repair:
        pool.submit(db.enqueue, "orders", record("key", 2))
        kind = "check:locks" if table == "message" else "kind=Outage"
        relay.until(lambda: repair in alerts(kind), "an alert names the session")
    relay.until(lambda: db.count("inbox_deferred") == 3, "the relay continues")
    assert "broker" not in alerts() and "the broker" not in relay.output()

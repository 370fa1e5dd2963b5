"""A package works on the schema of 1.0.0, and beside a process of that release."""

import lzma
import re
from pathlib import Path
from urllib.parse import urlsplit

from brokers import record
from conftest import OPTIONS
from database import MySql
from scenario import (
    KEYS,
    ON_BROKERS,
    ON_STORES,
    Broker,
    Db,
    Start,
    expect_series,
    health,
    on,
    repair,
    runs,
)
from support import CLIENTS, ROOT, build, outbox, run, variable

RELEASE = "d1a72aab"
HINT = "outbox migrate"
POSTPONE = """update outbox.inbox_deferred set payload = convert_to(
    replace(convert_from(payload, 'UTF8'), '"fail"', '"retry-after 100"'), 'UTF8')"""


def install_released_schema(db: Db, directory: Path) -> None:
    """Replaces the outbox by the store that the release recorded."""
    kind = "mysql" if isinstance(db, MySql) else "postgres"
    dump = lzma.decompress((ROOT / f"tests/releases/{RELEASE}/{kind}.sql.xz").read_bytes())
    script = directory / "released.sql"
    if kind == "postgres":
        database = dump.partition(b"\\connect shop\n")[2]
        script.write_bytes(
            re.sub(rb"(?m)^(ALTER .* OWNER TO .*|GRANT .* TO shop);$", b"", database)
        )
        db.execute("drop schema outbox cascade")
        run("psql", "--quiet", "--set=ON_ERROR_STOP=1", "--file", script, db.url)
        return
    script.write_bytes(re.sub(rb"DEFINER=`root`@`localhost`", b"", dump))
    for statement in ("drop database", "create database", "use"):
        db.execute(f"{statement} {db.name}")
    server = urlsplit(db.url)
    login = ["-h", server.hostname, "-P", str(server.port), "-u", server.username, db.name]
    client = variable("OUTBOX_TEST_MYSQL_CLIENT")
    run(client, *login, "-e", f"source {script}", MYSQL_PWD=server.password or "")
    db.execute(f"grant execute on {db.name}.* to {db.name}")
    db.create_effects()


def revoke_new_routines(db: Db) -> None:
    for name in ("inbox_fetch", "inbox_requeue"):
        if isinstance(db, MySql):
            db.execute(f"revoke execute on procedure outbox.{name} from {db.writer}")
        else:
            db.execute(f"revoke execute on function outbox.{name} from outbox_writer")


def expect_the_released_functions(db: Db, broker: Broker, consume: Start) -> None:
    heads = [
        record("failing", 0, result="fail", times=1),
        record("down", 0, result="unavailable"),
        record("limited", 0, result="retry-after 100"),
    ]
    broker.publish([*heads, *(record(one.key, 1) for one in heads)])
    consumer = consume(MAX_ATTEMPTS=2)
    consumer.until(lambda: min(runs(one, consumer) for one in heads[1:]) >= 3, "they are retried")
    consumer.until(lambda: db.applied() >= 2, "the failed message is retried")
    assert db.by_key() == {"failing": [0, 1]}
    repair(db)
    consumer.until(lambda: db.applied() >= 6, "all are applied")
    consumer.stop()
    assert db.by_key() == {one.key: [0, 1] for one in heads}
    attempts = [db.value("select attempt from effect where id = %s", str(one.id)) for one in heads]
    assert attempts == [2, 1, 1]
    assert sum(HINT in line for line in consumer.output().splitlines()) == 1

    without_broker = consume(BROKER_URL="inbox:")
    assert without_broker.exit_code() != 0
    assert HINT in without_broker.output()


@on(databases=ON_STORES, brokers=ON_BROKERS)
def test_consumer_of_a_broker_works_on_the_released_schema(
    db: Db, broker: Broker, consume: Start, tmp_path: Path
) -> None:
    install_released_schema(db, tmp_path)
    expect_the_released_functions(db, broker, consume)


@on(databases=["postgres"], brokers=["kafka"])
def test_postponed_message_uses_no_attempt_while_its_row_is_locked(
    db: Db, broker: Broker, consume: Start, tmp_path: Path
) -> None:
    """`inbox_due` locks the row briefly, and the message's claim then finds none."""
    install_released_schema(db, tmp_path)
    locked, clock = (record(key, 0, result="fail") for key in KEYS[:2])
    broker.publish([locked, clock])
    consumer = consume(MAX_ATTEMPTS=1_000_000)
    consumer.until(lambda: min(runs(locked, consumer), runs(clock, consumer)) >= 3, "both wait")
    consumer.stop()
    db.execute(POSTPONE)
    row = "select attempts from outbox.inbox_deferred where message_id = %s"
    attempts = db.value(row, locked.id)
    consumer = consume(MAX_ATTEMPTS=1_000_000)
    consumer.until(lambda: runs(locked, consumer) >= 2, "it is postponed")
    with db.connect() as other, other.transaction():
        other.execute(f"{row} for update", [locked.id])
        enough = runs(clock, consumer) + 5
        consumer.until(lambda: runs(clock, consumer) >= enough, "its delay has passed")
    repair(db)
    consumer.until(lambda: db.applied() >= 2, "both are applied")
    assert db.value("select attempt from effect where id = %s", str(locked.id)) == attempts + 1


@on(brokers=ON_BROKERS)
def test_consumer_of_a_broker_works_without_the_new_privileges(
    db: Db, broker: Broker, consume: Start
) -> None:
    revoke_new_routines(db)
    expect_the_released_functions(db, broker, consume)


@on(databases=ON_STORES, brokers=["rabbitmq"])
def test_messages_deferred_before_the_upgrade_are_in_the_queue(
    db: Db, broker: Broker, consume: Start, tmp_path: Path
) -> None:
    install_released_schema(db, tmp_path)
    broker.publish(record(key, n, result="fail") for n in range(3) for key in KEYS)
    before = consume(MAX_ATTEMPTS=1_000_000)
    deferred = "select count(*) from outbox.inbox_deferred where consumer = %s"
    before.until(lambda: db.value(deferred, db.name) == 3 * len(KEYS), "all are deferred")
    outbox("migrate", "--store", db.url)
    before.stop()
    repair(db)
    after = consume(BROKER_URL="inbox:")
    after.until(lambda: db.applied() >= 3 * len(KEYS), "all are applied")
    assert db.by_key() == {key: [0, 1, 2] for key in KEYS}


@on(databases=ON_STORES, brokers=["rabbitmq"])
def test_released_process_shares_a_consumer_with_a_new_one(
    db: Db, broker: Broker, consume: Start, spawn: Start, tmp_path: Path
) -> None:
    build(CLIENTS / "python")
    run("git", "archive", "--output", tmp_path / "old.tar", RELEASE, "clients/python", cwd=ROOT)
    run("tar", "-xf", "old.tar", cwd=tmp_path)
    released = spawn(
        CLIENTS / "python/.venv/bin/python",
        "clients/python/conformance/driver.py",
        PYTHONPATH=str(tmp_path / "clients/python/src"),
        DATABASE_URL=db.consumer_url,
        BROKER_URL=broker.url,
        SOURCE=broker.source,
        CONSUMER=db.name,
        **{name: str(value) for name, value in OPTIONS.items()},
    )
    # Only the released process reads the broker. Both take what it defers.
    new = consume(BROKER_URL="inbox:", INSTANCE="new")
    new.until(lambda: health(new) == health(released) == "running", "both are running")
    broker.publish(record(key, n, result="fail", times=2) for n in range(10) for key in KEYS)
    expect_series(db, new, 10)
    released.stop()
    assert new.lines("handler") and released.lines("handler")
    assert db.value("select min(attempt) from effect") == 3

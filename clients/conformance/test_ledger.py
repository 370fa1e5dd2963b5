"""Without a broker, each effect happens once and in order while every part is killed."""

import contextlib
import os
import random
from collections.abc import Iterator

import pytest

from database import Database, MySql
from scenario import ON_STORES, Broker, Db, Start, dead_letters, health, on
from servers import MySqlServer, PostgresServer, Server
from support import outbox, until, variable
from traffic import Traffic

SEED = int(os.environ.get("OUTBOX_TEST_SEED", 7))
# A fourth crash during one message's attempts would dead-letter it, as the contract demands.
FAULTS = ["relay", "relay", "relay", "single", "single", "batch", "database", "database"]


@pytest.fixture
def server(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    kind = MySqlServer if request.node.callspec.params["db"] == "mysql" else PostgresServer
    with contextlib.closing(kind()) as server:
        server.start()
        monkeypatch.setenv(server.VARIABLE, server.url)
        yield server


@pytest.fixture
def db(server: Server) -> Db:
    if isinstance(server, MySqlServer):
        return MySql()
    database = Database()
    outbox("migrate", "--store", database.url)
    database.create_effects()
    return database


@on(databases=ON_STORES, brokers=["inbox"])
def test_ledger_survives_kills_of_relay_consumers_and_database(
    server: Server, db: Db, broker: Broker, consume: Start, spawn: Start
) -> None:
    print(f"OUTBOX_TEST_SEED={SEED}")
    chance = random.Random(SEED)
    relay = ["relay", "--store", db.url, "--broker", f"inbox:{db.name}", "--lease-ttl", "2s"]
    starters = {
        "relay": lambda: spawn(variable("OUTBOX_TEST_BINARY"), *relay),
        "single": lambda: consume(MAX_ATTEMPTS=50, INSTANCE="single"),
        "batch": lambda: consume(MAX_ATTEMPTS=50, INSTANCE="batch", BATCH_SIZE=16),
    }
    running = {name: start() for name, start in starters.items()}

    def until_applied(count):
        def is_done():
            assert [name for name, one in running.items() if one.child.poll() is not None] == []
            return db.applied() >= count

        until(is_done, f"{count} messages are applied")

    # Slow handlers make a kill hit open transactions.
    pause = db.SLEEP.replace("3600", "0.01")
    with contextlib.closing(Traffic(db, broker.source, SEED, result=f"sql {pause}")) as traffic:
        for fault in chance.sample(FAULTS, len(FAULTS)):
            until_applied(len(traffic.confirmed) + chance.randrange(20, 80))
            if fault == "database":
                server.crash()
                server.start()
                db.connection = db.connect()
            else:
                running[fault].kill()
                running[fault] = starters[fault]()
        until_applied(len(traffic.confirmed) + 20)
        ledger = traffic.ledger()
    until_applied(sum(map(len, ledger.values())))
    until(lambda: not db.count("inbox_deferred"), "the queue is empty")
    # One consumer can apply the rest while the other is starting and cannot handle SIGTERM yet.
    consumers = [running["single"], running["batch"]]
    until(lambda: all(health(one) == "running" for one in consumers), "both are running")
    for process in running.values():
        process.stop()
    assert db.by_key() == ledger
    assert dead_letters(db) == []

"""Follows docs/guides/move-to-kafka.md: two running consumers leave their queues."""

import contextlib
import shlex
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from brokers import record
from pages import blocks, command, patched
from scenario import ON_STORES, Broker, Db, Start, dead_letters, health, on, repair
from support import run, unique, until, variable
from traffic import Traffic

PAGE = "docs/guides/move-to-kafka.md"


@on(databases=ON_STORES, brokers=["kafka"])
def test_running_consumers_move_to_kafka(
    db: Db,
    other_db: Db,
    broker: Broker,
    consume: Start,
    spawn: Start,
    tmp_path: Path,
    request: pytest.FixtureRequest,
) -> None:
    topic, binary, config = (
        unique("orders"),
        variable("OUTBOX_TEST_BINARY"),
        tmp_path / "outbox.toml",
    )
    names = {"orders": topic, "billing": db.name, "mail": other_db.name}
    variables = {"DATABASE_URL": db.url, "MAIL_DATABASE_URL": other_db.url}

    def local(text):
        for name, own in names.items():
            text = text.replace(name, own)
        return text.replace("localhost:9092", urlsplit(broker.url).netloc)

    def follow(start, *more):
        arguments = shlex.split(local(command(PAGE, start)))[1:]
        run(binary, *arguments, *more, cwd=tmp_path, **variables)

    def restart_relay(diff):
        relay.stop()
        config.write_text(*patched(local(diff), config.read_text()))
        return spawn(binary, "relay", **variables)

    def start(its_db, url):
        own = {"DATABASE_URL": its_db.consumer_url, "CONSUMER": its_db.name, "SOURCE": topic}
        return consume(BROKER_URL=url, MAX_ATTEMPTS=1_000_000, INSTANCE=url[:5], **own)

    def redeploy(old, its_db):
        new = start(its_db, broker.url)
        new.until(lambda: health(new) == "running", "the new process has subscribed")
        old.stop()
        return new

    def until_current(*databases):
        goal = len(traffic.confirmed) + 20
        relay.until(lambda: all(one.applied() >= goal for one in databases), "they catch up")

    def enqueue_stuck(n):
        db.enqueue(topic, record("stuck", n, result="fail"))

    config.write_text(local(blocks(PAGE, "toml")[0]))
    first_change, _, second_change = blocks(PAGE, "diff")
    relay = spawn(binary, "relay", **variables)
    billing, mail = start(db, "inbox:"), start(other_db, "inbox:")
    # Each step waits for both consumers to apply the whole backlog.
    with contextlib.closing(Traffic(db, topic, seed=1, backlog_max=20)) as traffic:
        # This key has messages in the queue throughout, and later ones in Kafka.
        enqueue_stuck(0)
        enqueue_stuck(1)
        until_current(db, other_db)

        follow("outbox topic create")
        request.addfinalizer(lambda: broker.admin.delete_topics([topic])[topic].result())
        relay = restart_relay(first_change)
        enqueue_stuck(2)
        billing = redeploy(billing, db)
        until_current(db, other_db)

        relay = restart_relay(second_change)
        follow("outbox destination remove", "--yes")
        enqueue_stuck(3)
        mail = redeploy(mail, other_db)
        until_current(db, other_db)
        ledger = traffic.ledger() | {"stuck": [0, 1, 2, 3]}

    total = sum(map(len, ledger.values()))
    for its_db, consumer in [(db, billing), (other_db, mail)]:
        repair(its_db)
        until(lambda its_db=its_db: its_db.applied() >= total, "all messages are applied")
        consumer.stop()
        assert its_db.by_key() == ledger
        assert (its_db.count("inbox_deferred"), dead_letters(its_db)) == (0, [])

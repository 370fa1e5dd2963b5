"""A consumer without a broker fetches when it is notified, and polls where it cannot listen."""

from brokers import Inbox, record
from database import GATE, Database, url
from scenario import Start, on, until_reported
from support import variable
from waking import LISTENER, Watched, until_listening

directly = on(databases=["postgres"], brokers=["inbox"])
behind_pooler = on(databases=["pgbouncer"], brokers=["inbox"])


@directly
def test_only_its_own_notifications_make_a_listener_fetch(db: Database, consume: Start) -> None:
    consumer = Watched(db, consume)
    until_listening(db, consumer.process)
    consumer.until_fetching_seldom("outbox billing2", "other billing", "billing", "")
    consumer.until_fetching_often("outbox billing")
    consumer.expect_message_without_notification()
    consumer.stop()


@directly
def test_consumer_polls_until_its_killed_listener_reconnects(db: Database, consume: Start) -> None:
    consumer = Watched(db, consume)
    until_listening(db, consumer.process)
    consumer.until_fetching_seldom()
    db.execute(f"alter database {db.name} connection limit 0")
    db.execute(
        "select pg_terminate_backend(pid) from pg_stat_activity"
        f" where datname = current_database() and {LISTENER}"
    )
    consumer.until_fetching_often()
    db.execute(f"alter database {db.name} connection limit -1")
    until_listening(db, consumer.process)
    consumer.until_fetching_seldom()
    consumer.until_fetching_often("outbox billing")
    consumer.stop()


@directly
def test_consumer_polls_when_listening_is_off(db: Database, consume: Start) -> None:
    consumer = Watched(db, consume, LISTEN="false")
    consumer.until_fetching_often()
    assert db.sessions(LISTENER) == 0
    consumer.stop()


@behind_pooler
def test_consumer_behind_a_pooler_polls_and_holds_nothing(db: Database, consume: Start) -> None:
    consumer = Watched(db, consume)
    consumer.until_fetching_often()
    consumer.expect_message_without_notification()
    consumer.process.until(lambda: db.sessions("state <> 'idle'") == 0, "every connection is free")
    assert db.sessions(LISTENER) == 0
    consumer.stop()


@behind_pooler
def test_consumer_behind_a_pooler_listens_on_a_direct_connection(
    db: Database, consume: Start, login: str
) -> None:
    consumer = Watched(db, consume, LISTEN=url(db.name, login))
    until_listening(db, consumer.process)
    consumer.until_fetching_seldom()
    consumer.until_fetching_often("outbox billing")
    consumer.stop()


@directly
def test_listener_takes_no_slot_of_a_small_pool(
    db: Database, broker: Inbox, consume: Start
) -> None:
    consumer = consume(WORKERS=2, POOL_SIZE=3)
    until_listening(db, consumer)
    db.close_gate()
    broker.publish(record(key, 0, gate=GATE) for key in ("a", "b"))
    consumer.until(lambda: db.sessions(db.AT_GATE) == 2, "each worker has a connection")
    until_reported(db, consumer)  # That needs the third.
    db.open_gate()
    consumer.stop()


@directly
def test_relay_wakes_the_consumer(db: Database, consume: Start, spawn: Start) -> None:
    consumer = consume()
    until_listening(db, consumer)
    db.execute("listen outbox_inbox")
    payloads: set[str] = set()
    db.connection.add_notify_handler(lambda notification: payloads.add(notification.payload))
    spawn(variable("OUTBOX_TEST_BINARY"), "relay", "--store", db.url, f"--broker=inbox:{db.name}")
    db.enqueue("orders", record("k", 0))
    consumer.until(lambda: db.applied() and payloads, "the message is announced and applied")
    assert payloads == {f"outbox {db.name}"}
    consumer.stop()

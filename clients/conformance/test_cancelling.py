"""A timeout or a shutdown ends the work that it abandons, and cancels the handler."""

import pytest

from brokers import record
from scenario import Broker, Db, Service, Start, end_lines, letter_of
from support import until

pytestmark = pytest.mark.parametrize(
    "kind", [{}, {"TRANSACTION": "closing", "CONNECTIONS": 1}], ids=["transaction", "closing"]
)


def test_timeout_cancels_the_handler_and_its_statement(
    db: Db, broker: Broker, consume: Start, service: Service, kind: dict[str, object]
) -> None:
    calling, querying = service.record("a", -1), record("b", -1, result=f"sql {db.SLEEP}")
    broker.publish([calling, querying])
    consumer = consume(WORKERS=2, MAX_ATTEMPTS=1, HANDLER_TIMEOUT_MS=3000, **kind)
    consumer.until(lambda: db.count("inbox_dead") == 2, "both time out")
    consumer.until(lambda: str(calling.id) in consumer.lines("cancelled"), "the call is cancelled")
    consumer.until(lambda: not db.sessions(db.ASLEEP), "the statement has ended")
    broker.publish([record("a", 0), record("b", 0)])
    consumer.until(lambda: db.applied() >= 2, "the workers and connections are free")
    assert db.by_key() == {"a": [0], "b": [0]}
    assert all("time" in letter_of(db, one)["error"] for one in (calling, querying))


def test_shutdown_cancels_the_handler_and_its_statement(
    db: Db, broker: Broker, consume: Start, service: Service, kind: dict[str, object]
) -> None:
    calling = service.record("a", 0)
    broker.publish([calling])
    consumer = consume(WORKERS=2, MAX_ATTEMPTS=1, SHUTDOWN_TIMEOUT_MS=500, **kind)
    service.until_called(consumer)
    broker.publish([record("b", 0, result=f"sql {db.SLEEP}")])
    consumer.until(lambda: db.sessions(db.ASLEEP), "a statement is running")
    consumer.stop()
    assert str(calling.id) in consumer.lines("cancelled")
    assert len(end_lines(db, consumer)) == 1
    until(lambda: not db.sessions(db.ASLEEP), "the statement has ended")
    assert (db.applied(), db.count("inbox_dead")) == (0, 0)
    until(lambda: broker.unacknowledged(db.name) == 2, "both wait for another process")

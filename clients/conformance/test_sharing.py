"""No worker is idle while a message could run."""

from brokers import Kafka, record
from scenario import KEYS, ON_BROKERS, Broker, Db, Service, Start, expect_series, on, series


@on(brokers=["inbox"])
def test_process_gives_messages_back_when_its_handler_turns_slow(
    db: Db, broker: Broker, consume: Start, service: Service
) -> None:
    broker.publish(series(4))
    first = consume(WORKERS=1, INSTANCE="first")
    first.until(lambda: db.applied() >= 4 * len(KEYS), "it has learnt to fetch ahead")
    broker.publish(service.record(key, n) for n in (4, 5) for key in KEYS[:4])
    service.until_called(first)
    second = consume(WORKERS=3, INSTANCE="second")
    service.until_called(second, 3)
    service.respond()
    broker.publish(record(key, n) for n in (4, 5) for key in KEYS[4:])
    expect_series(db, second, 6)
    assert len(first.lines("handler") + second.lines("handler")) == 6 * len(KEYS)


def test_last_free_worker_takes_every_other_key(
    db: Db, broker: Broker, consume: Start, service: Service
) -> None:
    broker.publish(service.record(key, n) for key in ("slow", "slower") for n in range(5))
    consumer = consume(WORKERS=3)
    service.until_called(consumer, 2)
    broker.publish(series(2))
    consumer.until(lambda: db.applied() >= 2 * len(KEYS), "the other keys are applied")
    assert db.by_key() == {key: [0, 1] for key in KEYS}


@on(brokers=["kafka"])
def test_hot_key_delays_only_its_own_partition(
    db: Db, broker: Kafka, consume: Start, service: Service
) -> None:
    others = [key for key in KEYS if broker.partition(key) != broker.partition("hot")]

    def expect_others(numbers: range) -> None:
        broker.publish(record(key, n) for n in numbers for key in others)
        expected = dict.fromkeys(others, [*range(numbers.stop)]).items()
        consumer.until(lambda: expected <= db.by_key().items(), "the other partitions are applied")

    # The key is stuck at first, and then advances too slowly to finish during this test.
    broker.publish(service.record("hot", n, sleep_ms=50) for n in range(3000))
    consumer = consume(MAX_PENDING=12)
    service.until_called(consumer)
    expect_others(range(6))
    service.respond()
    consumer.until(lambda: len(db.by_key().get("hot", [])) >= 40, "the partition resumes")
    expect_others(range(6, 12))
    hot = db.by_key()["hot"]
    assert hot == [*range(len(hot))]


@on(brokers=ON_BROKERS)
def test_busy_key_returns_from_the_queue_to_the_broker(
    db: Db, broker: Broker, consume: Start, service: Service
) -> None:
    # The broker delivers faster than the handler works, so the queue would never run empty.
    backlog = [record("k", n, sleep_ms=20) for n in range(1, 60)]
    failing = record("k", 0, sleep_ms=200, result="fail", times=1)
    broker.publish([failing, *backlog, service.record("k", 60)])
    consumer = consume(MAX_PENDING=10, BACKOFF_MS=1)
    service.until_called(consumer)
    assert db.count("inbox_deferred") == 0
    assert db.by_key() == {"k": [*range(60)]}

"""The contract's scenarios for dead letters."""

import dataclasses

from brokers import Inbox, Record, record
from scenario import (
    ON_BROKERS,
    dead_letters,
    letter_of,
    metric,
    on,
    problems,
    redrive,
    repair,
    runs,
    until_reported,
)
from support import outbox


def forget(db, one):
    outbox("dead", "forget", str(letter_of(db, one)["id"]), "--store", db.url)


def test_poison_is_dead_lettered_and_its_key_continues(db, broker, consume):
    poison = {result: record("k", -1, result=result) for result in ("fail", "permanent")}
    broker.publish([record("k", 0), *poison.values(), record("k", 1)])
    consumer = consume()
    consumer.until(lambda: db.applied() >= 2, "the key continues")
    attempts = {result: letter_of(db, one)["attempts"] for result, one in poison.items()}
    assert attempts == {"fail": 3, "permanent": 1}
    assert {(one["consumer"], one["topic"]) for one in dead_letters(db)} == {
        (db.name, broker.source)
    }
    assert db.value("select payload from outbox.inbox_dead order by id") == poison["fail"].payload

    # Another payload under the same id is sent on purpose.
    broker.publish([Record("k", b'{"n": 2}', id=poison["fail"].id)])
    consumer.until(lambda: db.applied() >= 3, "the copy is applied")
    consumer.stop()
    assert db.by_key() == {"k": [0, 1, 2]}
    called = sorted(f"{one.id} {attempts[result]}" for result, one in poison.items())
    assert sorted(consumer.lines("dead")) == called
    assert metric(consumer, "dead") == 2


@on(databases=["postgres", "mysql"])
def test_largest_payload_is_retried_applied_and_dead_lettered(db, broker, consume):
    retried, dead = record("k", 0, result="fail", times=1), record("k", 1, result="permanent")
    # MySQL's message table holds one byte less than a broker can deliver.
    size = (16 << 20) - (isinstance(broker, Inbox) and db.url.startswith("mysql"))
    for one in (retried, dead):
        one.payload = one.payload.ljust(size)
    if isinstance(broker, Inbox):
        db.execute(f"{db.CALL} outbox.set_payload_limit({16 << 20})")
    broker.publish([retried, dead, record("k", 2)])
    consumer = consume()
    consumer.until(db.applied, "the retry succeeds")
    consumer.until(lambda: db.applied() >= 2, "the key continues")
    consumer.stop()
    assert db.by_key() == {"k": [0, 2]}
    stored = ["select payload from effect where n = 0", "select payload from outbox.inbox_dead"]
    is_intact = [db.value(query) for query in stored] == [retried.payload, dead.payload]
    assert is_intact


def test_dead_letter_is_applied_only_when_an_operator_sends_it(db, broker, consume):
    forgotten, redriven, resent = dead = [record("k", n, result="permanent") for n in (1, 2, 3)]
    broker.publish([*dead, record("k", 4)])
    first = consume()
    first.until(db.applied, "the key continues")
    first.stop()
    forget(db, forgotten)
    repair(db)

    elsewhere = dataclasses.replace(forgotten, headers={"outbox-redrive": "1 another"})
    broker.publish([*dead, elsewhere, record("k", 5)])
    second = consume()
    second.until(lambda: db.applied() >= 2, "the duplicates are skipped")
    assert db.by_key() == {"k": [4, 5]}

    redrive(db, redriven)
    second.until(lambda: db.applied() >= 3, "the redriven message is applied")
    if isinstance(broker, Inbox):
        broker.resend(resent)
    else:
        broker.publish([dataclasses.replace(resent, headers={"outbox-redelivery": "1"})])
    second.until(lambda: db.applied() >= 4, "the resent message is applied")
    assert db.by_key() == {"k": [4, 5, 2, 3]}
    assert dead_letters(db) == []


def test_block_key_holds_a_key_until_its_letter_is_redriven_or_forgotten(db, broker, consume):
    heads = {key: record(key, 0, result="permanent") for key in ("redriven", "forgotten")}
    followers = [record(key, n) for n in range(1, 15) for key in heads]
    broker.publish([*heads.values(), *followers, record("free", 0)])
    options = {"ON_DEAD": "block_key", "MAX_PENDING": 8}
    first = consume(**options)
    first.until(lambda: db.count("inbox_dead") == 2, "both heads are dead-lettered")
    first.until(lambda: db.applied() and db.count("inbox_deferred") == 30, "both keys are held")
    first.stop()
    assert problems(db)["blocked_keys"] == 2

    # A redriven message that fails again keeps its place.
    second = consume(**options)
    redrive(db, heads["redriven"])
    second.until(lambda: second.lines("dead"), "it is dead-lettered again")
    until_reported(db, second)
    assert db.by_key() == {"free": [0]}

    repair(db)
    forget(db, heads["forgotten"])
    redrive(db, heads["redriven"])
    second.until(lambda: db.applied() >= 30, "both keys continue")
    assert db.by_key() == {"free": [0], "redriven": list(range(15)), "forgotten": [*range(1, 15)]}
    assert runs(heads["forgotten"], first, second) == 1
    assert (db.count("inbox_dead"), db.count("inbox_deferred")) == (0, 0)


@on(databases=["postgres", "mysql"])
def test_redrive_needs_no_broker_and_reaches_only_its_consumer(db, broker, consume):
    dead = Record("k", b'{"n": 0, "result": "permanent"}', {"x": "kept"})
    broker.publish([dead])
    first = consume()
    first.until(lambda: first.lines("dead"), "it is dead-lettered")
    first.stop()
    repair(db)
    redrive(db, dead)
    queued = db.execute("select consumer from outbox.inbox_deferred").fetchall()
    assert (len(queued), dead_letters(db)) == (1, [])

    second = consume(BROKER_URL="inbox:")
    second.until(db.applied, "it is applied")
    seen = db.execute("select topic, e.key, payload, attempt, header_x from effect e").fetchall()
    assert list(seen) == [(broker.source, b"k", dead.payload, 1, "kept")]
    assert second.lines("handler") == [str(dead.id)]


@on(brokers=ON_BROKERS)
def test_redrive_still_takes_a_broker(db, broker, consume):
    dead = record("k", 0, result="permanent")
    broker.publish([dead])
    consumer = consume()
    consumer.until(lambda: consumer.lines("dead"), "it is dead-lettered")
    repair(db)
    redrive(db, dead, "--broker", broker.url)
    consumer.until(db.applied, "it is applied")
    assert (db.by_key(), dead_letters(db)) == ({"k": [0]}, [])

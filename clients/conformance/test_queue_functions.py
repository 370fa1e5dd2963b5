"""What the queue's SQL functions promise to relays, runtimes and operators."""

import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any
from uuid import UUID

import psycopg
import pytest

from database import Database, MySql, as_superuser, url
from queue_calls import ENVELOPE, Job, Message, Queue
from support import outbox, unique, until

HOUR = 3_600_000

MYSQL = pytest.param("mysql", marks=pytest.mark.xdist_group("queue"))

both = pytest.mark.parametrize("queue", ["postgres", MYSQL], indirect=True)


@pytest.fixture(scope="module")
def mysql() -> Iterator[MySql]:
    """The tests share it, because a migration takes seconds."""
    database = MySql()
    yield database
    database.drop()


@pytest.fixture
def queue(request: pytest.FixtureRequest) -> Queue:
    if getattr(request, "param", "postgres") == "postgres":
        return Queue(request.getfixturevalue("db"))
    database = request.getfixturevalue("mysql")
    database.execute("rollback")
    for (table,) in database.execute("show tables like 'outbox_inbox%'").fetchall():
        database.execute(f"delete from {table}")
    return Queue(database)


@pytest.fixture
def other(queue: Queue) -> Iterator[Queue]:
    """A second process."""
    session = queue.db.session()
    with closing(session.connection):
        yield Queue(session)


def numbers(jobs: list[Job]) -> list[int]:
    return [job.n for job in jobs]


def last_letter(db: Any) -> int:
    return int(db.value("select max(id) from outbox.inbox_dead"))


def fill_blocked(db: Database, keys: int) -> None:
    db.execute(
        "select count(outbox.inbox_requeue('billing', repeat(md5(n::text), 3), 't', 0, n, 'k', '',"
        " null, '{}', '', 0, null, 'failed', null, null, 4, true, true))"
        " from generate_series(1, %s) n",
        keys,
    )


def buffers(db: Database, call: str, *parameters: Any) -> int:
    """The buffers that a call reads once its plans are cached. Nothing is committed."""
    for _ in range(2):
        with db.connection.transaction(force_rollback=True):
            explain = f"explain (analyze, buffers, format json) select * from outbox.{call}"
            plan = db.value(explain, *parameters)[0]["Plan"]
    return int(plan["Shared Hit Blocks"] + plan["Shared Read Blocks"])


@both
def test_append_skips_known_messages_and_fences_older_epochs(queue: Queue) -> None:
    applied, dead, waiting, new = (Message("k", n) for n in range(4))
    assert queue.append(applied, dead, waiting, waiting) == "aaaw"
    assert queue.claim(applied) == "a"
    assert queue.requeue(dead, None) == ("dead", 1)
    assert queue.append(applied, dead, waiting, new, dead.resent(), epoch=2) == "dfwaa"
    assert queue.append(Message("k", 9), epoch=1) == "fenced"
    assert queue.append(epoch=None) == ""
    assert queue.drain() == [2, 3, 1]
    assert (queue.db.count("inbox_deferred"), queue.db.count("inbox_lane")) == (0, 0)


@both
def test_only_messages_that_can_run_fill_a_queue_without_a_process(queue: Queue) -> None:
    first = Message("k", 0)
    assert queue.append(first) == "a"
    for start in range(1, 10_001, 2000):
        assert queue.append(*(Message("k", start + n) for n in range(2000))) == "a" * 2000
    assert queue.append(Message("healthy", -1)) == "full"
    assert queue.append() == "full"
    assert queue.requeue(first, HOUR) == ("waiting", 1)
    assert queue.append(Message("healthy", -1)) == "a"
    assert queue.figures("runnable", "retrying") == (1, 1)
    assert queue.drain() == [-1]


@both
def test_fetch_of_many_lanes_keeps_the_order_of_each(queue: Queue) -> None:
    for key in range(8):
        queue.append(*(Message(str(key), n) for n in range(key, 96, 8)))
    fetched = numbers(queue.fetch(96))
    for key in range(8):
        assert [n for n in fetched if n % 8 == key] == list(range(key, 96, 8))


@both
def test_fetch_leases_whole_lanes_until_they_are_released(queue: Queue, other: Queue) -> None:
    a, b, c = Message("a", 0), Message("b", 1), Message(None, 2)
    for one in (a, b, c):
        queue.append(one)
    queue.append(Message("a", 3))
    assert numbers(queue.fetch(3)) == [0, 3, 1]
    assert numbers(other.fetch()) == [2]
    assert queue.fetch(held=a.lane + b.lane) == []
    assert queue.fetch(0, held=a.lane) == []
    assert numbers(other.fetch(held=c.lane)) == [1]
    queue.fetch(0)
    assert numbers(other.fetch(held=c.lane + b.lane)) == [0, 3]


@both
def test_long_lanes_and_retries_leave_room_for_other_keys(queue: Queue) -> None:
    failing = [Message(f"failing {n}", -1) for n in range(20)]
    queue.append(*failing)
    for one in failing:
        queue.requeue(one, 0)
    queue.append(*(Message(f"k{n % 5}", n) for n in range(500)))
    assert numbers(queue.fetch(20)).count(-1) == 10
    sizes = Counter(job.reference[64:] for job in queue.fetch(256))
    assert (max(sizes.values()), sizes.total()) == (64, 256)


@both
def test_batch_is_claimed_only_from_the_front_of_its_lanes(queue: Queue, other: Queue) -> None:
    a0, a1, a2, b0, b1 = (Message(key, n) for n, key in enumerate("aaabb"))
    queue.append(a0, a1, a2, b0, b1)
    assert queue.claim(a1, a2, b0) == "wwa"
    assert queue.claim(a0, a1, commit=False) == "aa"
    assert other.claim(a0, a1, a2, b1) == "wwwa"
    queue.db.execute("rollback")
    assert queue.claim(a0, a2, a1) == "awa"
    assert queue.drain() == [2]


@both
def test_postponed_messages_use_no_attempt_and_keep_their_order(queue: Queue) -> None:
    down, follower, later = Message("a", 0), Message("a", 1), Message("b", 2)
    queue.append(down, follower, later, Message("c", 3))
    for one in (down, follower) * 5:
        assert queue.requeue(one, None, uses_attempt=False, error="API is down") == ("waiting", 0)
    assert queue.requeue(later, HOUR, uses_attempt=False) == ("waiting", 0)
    names = ("waiting", "runnable", "unavailable", "unavailable_reason", "postponed", "retrying")
    assert queue.figures(*names) == (4, 1, 1, "API is down", 1, 0)
    since = queue.figures("unavailable_since")
    queue.requeue(down, None, uses_attempt=False)
    assert queue.figures("unavailable_since") == since
    assert queue.claim(later) == "w"
    queue.end_backoffs()
    applied = queue.drain()
    assert sorted(applied) == [0, 1, 2, 3] and applied.index(0) < applied.index(1)
    assert queue.figures("waiting", "unavailable", "postponed") == (0, 0, 0)


@both
def test_message_is_near_exhaustion_before_its_last_attempt(queue: Queue) -> None:
    one = Message("k", 0)
    queue.append(one)
    for attempts, near in enumerate([0, 0, 1]):
        assert queue.requeue(one, HOUR, attempts) == ("waiting", attempts + 1)
        assert queue.figures("retrying", "near_exhaustion") == (1, near)
    assert queue.figures("failing_since") != (None,)
    assert queue.requeue(one, HOUR, 3) == ("dead", 4)
    assert queue.figures("retrying", "near_exhaustion", "failing_since") == (0, 0, None)


@both
def test_blocked_key_continues_after_a_redrive_a_resend_or_a_release(queue: Queue) -> None:
    def block() -> Message:
        first = Message("k", 0)
        queue.append(first, Message("k", 1))
        assert queue.requeue(first, None, block_key=True) == ("dead", 1)
        assert queue.fetch() == []
        assert queue.figures("blocked_keys", "runnable") == (1, 0)
        return first

    block()
    letter = last_letter(queue.db)
    assert (queue.redrive(letter, b"7"), queue.redrive(letter)) == ("queued", "missing")
    headers = json.loads(queue.fetch()[0].envelope)["headers"]
    assert list(headers) == ["outbox-redrive"]
    assert queue.drain() == [7, 1]

    assert queue.append(block().resent()) == "a"
    assert queue.drain() == [0, 1]

    assert queue.claim(block().resent(), attempts=None) == "a"
    assert queue.drain() == [1]
    assert queue.db.count("inbox_dead") == 0

    forgotten = block()
    queue.db.execute("delete from outbox.inbox_dead")
    queue.release(forgotten)
    assert queue.drain() == [1]


@both
def test_redrive_joins_the_end_of_the_lane_or_keeps_the_letter(queue: Queue) -> None:
    dead = Message("k", 0)
    letter = ["t", 0, 0, b"k", dead.payload, None, "{}", 1, "failed"]
    queue.call("dead_letter", "billing", str(dead.id), *letter)
    assert queue.redrive(last_letter(queue.db)) == "no_reader"
    queue.append(Message("k", 1))
    assert queue.redrive(last_letter(queue.db)) == "queued"
    assert queue.drain() == [1, 0]
    queue.call("dead_letter", "billing", None, *letter)
    assert queue.redrive(last_letter(queue.db)) == "no_id"
    assert queue.db.count("inbox_dead") == 1


@both
def test_expired_messages_are_dropped_without_a_trace(queue: Queue) -> None:
    times = [1, None, 1, 4_000_000_000_000]
    queue.append(*(Message("k", n, expires_ms=time) for n, time in enumerate(times)))
    queue.append(Message("expired", 4, expires_ms=1))
    assert queue.drain() == [1, 3]
    tables = ["inbox_deferred", "inbox_lane", "inbox_final", "inbox_dead"]
    for table in tables + ([] if queue.is_mysql else ["inbox_expiry"]):
        assert queue.db.count(table) == 0, table


def test_append_skips_a_message_that_is_deferred_meanwhile(queue: Queue, other: Queue) -> None:
    first, second = Message("k", 0), Message("k", 1)
    waits = "select exists (select from pg_locks where not granted and pid = %s)"
    with ThreadPoolExecutor(1) as pool:
        with queue.db.connection.transaction():
            record = ["t", 0, 0, b"k", first.payload, None, "{}", ENVELOPE, 0]
            failure = [None, None, None, None, 4, True, False]
            queue.call("inbox_requeue", "billing", first.reference, *record, *failure)
            pid = other.db.value("select pg_backend_pid()")
            verdicts = pool.submit(other.append, first, second)
            until(lambda: queue.db.value(waits, pid), "the append waits for the lane")
        assert verdicts.result() == "wa"
    assert queue.drain() == [0, 1]


def test_released_runtime_shares_the_queue(queue: Queue, other: Queue) -> None:
    queue.append(Message("a", 0), Message("b", 1), Message("b", 2))
    assert numbers(queue.fetch(1)) == [0]
    jobs = other.due()
    assert numbers(jobs) == [1, 2]
    assert [other.claim(job) for job in jobs] == ["a", "a"]
    queue.db.execute("update outbox.inbox_lease set ends_at = now() - interval '1 second'")
    assert queue.claim(*other.due(), commit=False) == "a"
    assert other.due() == []
    queue.db.execute("rollback")
    assert numbers(other.due()) == [0]


def test_interrupted_message_is_returned_alone_and_once(queue: Queue, other: Queue) -> None:
    first, second = Message("k", 0), Message("k", 1)
    queue.append(first, second)
    for process in (queue, other):
        process.call("inbox_start", "billing", first.reference, process.run, False)
    [row] = queue.call("inbox_claim", "billing", first.reference + second.reference, 0, True, 0)
    assert row["inbox_claim"].startswith("sw ")
    assert queue.requeue(first, None, error=None) == ("waiting", 0)
    queue.end_backoffs()
    [row] = other.call("inbox_due", "billing")
    assert (row["payload"], row["alone"]) == (b"0", True)
    assert queue.fetch() == []
    assert other.claim(first) == "a"
    assert queue.drain() == [1]


def test_heartbeat_repairs_what_was_changed_by_hand(queue: Queue, db: Database) -> None:
    blocking = Message("blocked", 0)
    queue.append(blocking, Message("blocked", 1), Message("orphan", 2), Message("late", 3))
    queue.requeue(blocking, None, block_key=True)
    queue.fetch()
    queue.fetch(0)
    db.execute("delete from outbox.inbox_dead")
    db.execute("delete from outbox.inbox_lane where lane = %s", Message("orphan", 0).lane)
    db.execute("update outbox.inbox_lane set ready_at = ready_at - interval '1 hour'")
    assert queue.fetch() == []
    queue.heartbeat()
    assert sorted(queue.drain()) == [1, 2, 3]


def test_lane_without_a_row_keeps_its_order(queue: Queue, db: Database) -> None:
    first, second = Message("k", 0), Message("k", 1)
    queue.append(first)
    db.execute("delete from outbox.inbox_lane")
    queue.append(second)
    assert queue.claim(second) == "w"
    assert queue.drain() == [0, 1]


def test_erasing_a_waiting_message_releases_its_key(queue: Queue, db: Database) -> None:
    erased = Message("k", 0)
    queue.append(erased, Message("k", 1))
    queue.requeue(erased, HOUR)
    db.execute("select outbox.erase(%s, false)", json.dumps({"ids": [str(erased.id)]}))
    assert queue.append(erased) == "f"
    assert queue.drain() == [1]


def test_reports_count_the_queue_once_and_as_no_failure(queue: Queue, db: Database) -> None:
    failing = Message("failing", 0)
    queue.append(failing, Message("failing", 1), Message("healthy", 2))
    assert queue.call("inbox_failures") == []
    for instance in ("b", "a", "b"):
        queue.call("report_consumer", "billing", None, None, instance)
        queue.heartbeat(instance)
        assert db.value("select sum(waiting) from outbox.inbox_consumer") == 3
    queue.requeue(failing, HOUR)
    assert db.value("select deferred from outbox.inbox_failures()") == 2


def test_silent_instances_make_room_for_new_ones(db: Database) -> None:
    report = "select outbox.report_consumer('billing', instance => %s)"
    for n in range(100):
        db.execute(report, f"old {n}")
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="100 instances"):
        db.execute(report, "new")
    db.execute("update outbox.inbox_consumer set reported_at = now() - interval '1 minute'")
    db.execute(report, "new")
    assert db.count("inbox_consumer") == 100
    assert db.value("select count(*) from outbox.inbox_consumer where instance = 'new'") == 1


def test_idle_poll_writes_nothing_and_reads_no_blocked_key(queue: Queue, db: Database) -> None:
    fetch = f"inbox_fetch('billing', '{queue.run}', '', 256)"
    queue.append(Message("k", 0))
    queue.drain()
    db.execute("vacuum outbox.inbox_lane")
    calls = (fetch, "inbox_due('billing')")
    without = [buffers(db, call) for call in calls]
    fill_blocked(db, 1000)
    db.execute("vacuum outbox.inbox_lane")
    for call, before in zip(calls, without, strict=True):
        assert buffers(db, call) <= 2 * before
        with db.connection.transaction():
            assert db.execute(f"select * from outbox.{call}").fetchall() == []
            assert db.value("select pg_current_xact_id_if_assigned()") is None


def test_claim_does_not_scan_a_queue_that_was_analyzed_empty(queue: Queue, db: Database) -> None:
    def claims(message: Message) -> list[int]:
        call = "inbox_claim('billing', %s, %s, false, 0)"
        from_broker = Message("other", 0).reference
        return [buffers(db, call, message.reference, 0), buffers(db, call, from_broker, None)]

    db.execute("vacuum analyze outbox.inbox, outbox.inbox_deferred, outbox.inbox_lane")
    queue.append(first := Message("first", 0))
    small = claims(first)
    queue.append(*(Message(f"k{n}", n) for n in range(5000)), last := Message("last", 0))
    assert all(large <= 4 * few for large, few in zip(claims(last), small, strict=True))


def test_writers_read_appended_messages_but_cannot_append(queue: Queue, db: Database) -> None:
    queue.append(Message("k", 0))
    session = db.session()
    session.connection.close()
    with psycopg.connect(db.consumer_url, autocommit=True) as session.connection:
        writer = Queue(session)
        for denied in (writer.append, lambda: writer.redrive(1), writer.figures):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                denied()
        assert writer.drain() == [0]


def test_inbox_alone_serves_each_role_and_later_gets_an_outbox(login: str) -> None:
    db, relay = Database(login=login), unique("relay")
    as_superuser(f"create role {relay} login password '{relay}' in role outbox_relay")
    try:
        for _ in range(2):
            outbox("migrate", "--inbox", "--store", db.url)
        assert db.value("select to_regclass('outbox.message')") is None
        session = db.session()
        session.connection.close()
        with psycopg.connect(url(db.name, relay), autocommit=True) as session.connection:
            assert Queue(session).append(Message("k", 0), Message("k", 1)) == "aa"
        with psycopg.connect(db.consumer_url, autocommit=True) as session.connection:
            writer = Queue(session)
            assert writer.call("inbox_check", "billing") == [{"inbox_check": None}]
            writer.call("report_consumer", "billing", None, None, "one")
            writer.heartbeat()
            assert writer.claim(*writer.fetch(1)) == "a"
            outbox("migrate", "--store", db.url)
            writer.call("report_consumer", "billing", None, None, "one")
            assert writer.drain() == [1]
        with pytest.raises(AssertionError, match="has an outbox"):
            outbox("migrate", "--inbox", "--store", db.url)
    finally:
        db.drop()
        as_superuser(f"drop role {relay}")


@both
def test_blocked_key_of_one_store_does_not_block_another_stores(queue: Queue) -> None:
    dead, behind = (Message("k", n, store="eu") for n in (0, 1))
    assert queue.append(dead, behind, Message("k", 2, store="us")) == "aaa"
    assert queue.requeue(dead, None, block_key=True) == ("dead", 1)
    assert queue.append(Message("k", 3, store="us"), Message("k", 4, store="eu")) == "aa"
    assert queue.drain() == [2, 3]
    assert queue.redrive(last_letter(queue.db)) == "queued"
    assert queue.drain() == [0, 1, 4]


@both
def test_message_from_a_broker_waits_only_for_its_own_stores_key(queue: Queue) -> None:
    dead, behind, foreign = (Message("k", n, store=s) for n, s in enumerate(["eu", "eu", "us"]))
    assert queue.requeue(dead, None, attempts=None, block_key=True) == ("dead", 1)
    for one in (behind, foreign):
        assert queue.claim(one, attempts=None) == "s"
        assert queue.requeue(one, None, attempts=None, error=None) == ("waiting", 0)
    assert queue.claim(Message("other", 3, store="eu"), attempts=None) == "a"
    assert queue.drain() == [2]
    assert queue.redrive(last_letter(queue.db)) == "queued"
    assert queue.drain() == [0, 1]


@both
def test_letter_that_blocks_nothing_returns_to_its_stores_lane(queue: Queue) -> None:
    dead, stuck = (Message("k", n, store="eu") for n in (0, 1))
    assert queue.append(dead, stuck) == "aa"
    assert queue.requeue(dead, None) == ("dead", 1)
    assert queue.requeue(stuck, HOUR) == ("waiting", 1)
    assert queue.redrive(last_letter(queue.db)) == "queued"
    assert queue.drain() == []
    queue.end_backoffs()
    assert queue.drain() == [1, 0]


@both
def test_store_that_gets_a_name_keeps_its_order(queue: Queue) -> None:
    unnamed = Message("k", 0)
    assert queue.append(unnamed) == "a"
    assert queue.requeue(unnamed, HOUR) == ("waiting", 1)
    appended = [Message("k", 1, store="eu"), Message("free", 2, store="eu")]
    assert queue.append(*appended, Message(None, 3, store="eu")) == "aaa"
    from_broker = Message("k", 4, store="eu")
    assert queue.requeue(from_broker, None, attempts=None, error=None) == ("waiting", 0)
    assert sorted(queue.drain()) == [2, 3]
    queue.end_backoffs()
    assert queue.drain() == [0, 1, 4]


@both
def test_runtime_of_release_1_0_0_keeps_a_stores_order_beside_newer_ones(queue: Queue) -> None:
    first, second, third = (Message("k", n, store="eu") for n in range(3))
    assert queue.requeue(first, HOUR, attempts=None) == ("waiting", 1)
    assert queue.claim(second, attempts=None) == "s"
    assert queue.defer(second) == "waiting"
    assert queue.requeue(third, None, attempts=None, error=None) == ("waiting", 0)
    assert queue.claim(second) == "w"
    assert queue.claim(first, attempts=1) == "a"
    assert queue.claim(third) == "w"
    assert queue.claim(second) + queue.claim(third) == "aa"


@both
def test_message_without_a_key_waits_for_no_similar_id(queue: Queue) -> None:
    failed, free = (Message(None, n, UUID(int=n), store="eu") for n in (1, 2))
    assert queue.requeue(failed, HOUR, attempts=None) == ("waiting", 1)
    assert queue.claim(free, attempts=None) == "a"

"""What the SQL functions promise to several processes that share work, stop and crash."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pymysql
import pytest

import test_queue_functions
from database import Database
from queue_calls import Message, Queue
from support import outbox, until
from test_queue_functions import HOUR, both, buffers, numbers

mysql = test_queue_functions.mysql
queue = test_queue_functions.queue
other = test_queue_functions.other


def messages(count: int) -> list[Message]:
    return [Message(f"k{n}", n) for n in range(count)]


def start(queue: Queue, instance: str = "one") -> Queue:
    """Starts a new run on the same connection."""
    run = Queue(queue.db)
    run.report("start", instance)
    return run


def restarts(queue: Queue) -> int:
    return int(queue.db.value("select max(restarts) from outbox.inbox_process"))


@both
def test_fetch_takes_at_most_the_given_rows_of_a_lane(queue: Queue, other: Queue) -> None:
    queue.append(*(Message(f"k{n % 3}", n) for n in range(600)))
    jobs = queue.fetch_lanes(4, 2)
    assert list(Counter(job.reference[64:] for job in jobs).values()) == [2, 2]
    assert len(other.fetch_lanes(150, 150)) == 150


@both
def test_released_lane_keeps_its_place_unless_it_advanced(queue: Queue, other: Queue) -> None:
    applied, dead, _, _ = firsts = messages(4)
    for one in firsts:
        queue.append(one, Message(one.key, 10 + one.n))
    assert numbers(queue.fetch_lanes(3, 1)) == [0, 1, 2]
    assert queue.claim(applied) == "a"
    assert queue.requeue(dead, None) == ("dead", 1)
    assert queue.fetch_lanes(0, 1) == []
    assert numbers(other.fetch_lanes(2, 1)) == [2, 3]
    assert sorted(numbers(queue.fetch_lanes(9, 1))) == [10, 11]


@both
def test_fetches_of_one_row_starve_neither_retries_nor_new_messages(queue: Queue) -> None:
    failed, new = messages(2)
    queue.append(failed, new)
    queue.requeue(failed, 0)
    assert {job.n for _ in range(48) for job in queue.fetch_lanes(1, 1)} == {0, 1}


@both
def test_expired_messages_do_not_cost_a_fetch_each(queue: Queue) -> None:
    queue.append(*(Message("k", 0, expires_ms=1) for _ in range(60)), Message("k", 1))
    assert numbers(queue.fetch_lanes(1, 1) or queue.fetch_lanes(1, 1)) == [1]


def test_fetch_that_loses_its_lanes_takes_the_next_ones(queue: Queue, other: Queue) -> None:
    queue.append(*messages(12))
    pid = queue.db.value("select pg_backend_pid()")
    waits = "select pg_blocking_pids(%s) <> '{}'"
    with ThreadPoolExecutor(1) as pool:
        with other.db.connection.transaction():
            # A fetch reads this table after the leases, and before it picks lanes.
            other.db.execute("lock outbox.inbox_expiry")
            slower = pool.submit(queue.fetch_lanes, 4, 1)
            until(lambda: other.db.value(waits, pid), "the fetch has read the leases")
            first = numbers(other.fetch_lanes(4, 1))
        assert len({*first, *numbers(slower.result())}) == 8


def test_lease_outlasts_a_renewal_by_five_seconds(queue: Queue, db: Database) -> None:
    queue.append(one := Message("k", 0))
    queue.fetch_lanes(1, 1)
    with db.connection.transaction():
        db.execute("update outbox.inbox_lease set ends_at = now() + interval '4.99 seconds'")
        queue.fetch_lanes(0, 1, held=one.lane)
        assert db.value("select max(ends_at) - now() >= '5 seconds' from outbox.inbox_lease")


@both
def test_busy_key_fills_the_queue_only_while_no_process_reads(queue: Queue) -> None:
    queue.report("start")
    for _ in range(6):
        assert queue.append(*(Message("busy", 0) for _ in range(2000))) == "a" * 2000
    assert queue.append(Message("other", 1)) == "a"
    assert numbers(queue.fetch_lanes(4, 1)) == [0, 1]
    queue.pass_time(301)
    assert queue.append() == "full"
    queue.heartbeat()
    assert queue.append() == ""


@both
def test_thousand_busy_keys_fill_the_queue_unless_workers_take_them(queue: Queue) -> None:
    queue.report("start")
    for _ in range(10):
        assert queue.append(*messages(1000)) == "a" * 1000
    assert queue.append() == "full"
    assert len(queue.fetch_lanes(4, 1)) == 4
    assert queue.append() == ""


@both
def test_second_process_on_a_host_is_no_crash(queue: Queue) -> None:
    first, second = start(queue), start(queue)
    assert not first.report("alive")
    assert not second.report("alive")
    assert not queue.heartbeat("older")
    assert restarts(queue) == 0


@both
def test_status_reports_a_crash_only_when_its_run_stays_silent(queue: Queue) -> None:
    def reports_crashes() -> bool:
        return "has crashed 3 times" in outbox("status", "--json", "--store", queue.db.url)

    for _ in range(4):
        Queue(queue.db).report("start", interval_ms=30_000)
    assert not reports_crashes()
    queue.pass_time(120)
    assert reports_crashes()


@both
def test_repeated_start_of_one_run_is_no_crash(queue: Queue) -> None:
    assert not start(queue).report("start")
    assert restarts(queue) == 0


@both
def test_stop_does_not_hide_the_crash_of_another_process_on_the_host(queue: Queue) -> None:
    crashing, stopping = start(queue), start(queue)
    crashing.report("alive")
    stopping.report("stop")
    assert queue.report("start")
    assert queue.heartbeat("older")
    assert restarts(queue) == 1


@both
def test_kill_during_a_shutdown_is_no_crash(queue: Queue) -> None:
    for event in ("start", "stopping", "progress"):
        queue.report(event, interval_ms=1000)
    queue.pass_time(120)
    assert not queue.heartbeat("older")
    assert not Queue(queue.db).report("start")
    assert restarts(queue) == 0


@both
def test_run_is_presumed_crashed_after_three_silent_intervals(queue: Queue, other: Queue) -> None:
    queue.report("start", interval_ms=100_000)
    queue.pass_time(200)
    assert not other.report("start", "two")
    queue.pass_time(101)
    assert other.report("alive", "two")
    assert not queue.report("alive")
    assert not other.report("alive", "two")


@both
def test_crash_of_a_process_that_names_no_run_is_noticed(queue: Queue) -> None:
    queue.heartbeat("older", "start")
    assert not queue.report("start")
    queue.pass_time(61)
    assert queue.report("alive")


@both
def test_careful_lasts_longer_with_each_crash_in_a_row(queue: Queue) -> None:
    start(queue)
    for crashes, seconds in enumerate([15, 30, 180], 1):
        run = start(queue)
        queue.pass_time(seconds - 14)
        assert run.report("alive")
        queue.pass_time(15)
        assert not run.report("alive")
        assert restarts(queue) == crashes
        queue.pass_time(600)
    queue.pass_time(600)
    run = start(queue)
    queue.pass_time(16)
    assert not run.report("progress")
    assert restarts(queue) == 0


@both
def test_crash_loop_with_new_names_and_long_pauses_stays_careful(queue: Queue) -> None:
    for n in range(4):
        assert Queue(queue.db).report("start", f"pod {n}", 10_000) == (n > 0)
        assert restarts(queue) == n
        queue.pass_time(300)
    assert queue.report("start", "witness")
    queue.pass_time(300)
    assert Queue(queue.db).report("start", "pod 4")


@both
def test_each_crash_halves_the_suspects_and_only_one_alone_counts(queue: Queue) -> None:
    fatal, *innocent = batch = messages(7)
    assert start(queue).record(*batch) == ""
    for limit in (4, 2, 1):
        run = start(queue)
        assert run.record(Message("new", 9), fatal) == f"0,{limit}"
        assert run.record(fatal, limit=limit + 1) == str(limit)
        assert run.record(*batch[:limit], limit=limit) == ""
    assert run.record(*(beside := messages(3))) == ""
    run = start(queue)
    assert run.record(fatal) == ""
    assert run.record(*innocent, *beside) == "1,2,2,4,4,4,2,2,2"
    assert run.claim_recorded(fatal) == "s"
    assert run.requeue(fatal, None, attempts=None, error=None) == ("waiting", 0)
    for outcome in [("waiting", 1), ("waiting", 2), ("dead", 3)]:
        assert run.record(fatal, alone=True) == ""
        run = start(queue)
        assert run.record(fatal, alone=True) == ""
        assert run.claim_recorded(fatal, attempts=0) == "s"
        assert run.requeue(fatal, None, error=None) == outcome
    assert run.record(*innocent[3:], limit=4) == ""
    assert run.claim_recorded(*innocent[3:]) == "aaa"
    assert run.record(*innocent[3:]) == ""
    assert queue.db.count("inbox_deferred") == 0


@both
def test_only_record_of_a_crashed_run_is_interrupted(queue: Queue) -> None:
    batch = [Message("k", 0), Message("k", 1), Message("free", 2)]
    start(queue).record(batch[0])
    run = start(queue)
    assert run.record(*batch) == ""
    assert run.peek(*batch, recorded=True) == "ssa"
    assert run.claim_recorded(*batch) == "ssa"
    assert run.draining(*batch[:2]) == "00"


@both
def test_shutdown_interrupts_nothing_and_keeps_an_earlier_limit(queue: Queue) -> None:
    alone, for_older, *suspects = messages(6)
    start(queue).record(*suspects)
    stopping = start(queue)
    assert stopping.record(*suspects[:2], limit=2) == ""
    stopping.record(alone, alone=True)
    stopping.record(for_older)
    stopping.report("stopping")
    run = start(queue)
    assert run.record(alone, *suspects) == "0,2,2,2,2"
    assert run.record(alone) == ""
    assert run.claim_recorded(alone) == "a"
    stopping.report("stop")
    queue.call("inbox_start", "billing", for_older.reference, queue.run, False)
    assert queue.ask("inbox_claim", [for_older], None, True, 0).startswith("a ")


@both
def test_records_of_a_stopped_run_stay_harmless_after_pruning(queue: Queue) -> None:
    stopped, one = start(queue), Message("k", 0)
    stopped.record(one)
    stopped.report("stop")
    queue.pass_time(7 * 86_400)
    run = start(queue)
    assert queue.db.count("inbox_run") == 1
    assert (run.record(one), run.claim_recorded(one)) == ("", "a")


@both
def test_workers_that_meet_a_crash_together_get_the_same_limit(queue: Queue) -> None:
    batch = messages(400)
    start(queue).record(*batch)
    run = start(queue).run
    workers = [Queue(queue.db.session()) for _ in range(4)]

    def record(n: int) -> str:
        workers[n].run = run
        with closing(workers[n].db.connection):
            return workers[n].record(*batch[n::4])

    with ThreadPoolExecutor(4) as pool:
        assert ",".join(pool.map(record, range(4))).split(",") == ["200"] * 400


def test_handler_that_commits_after_a_rebalance_is_no_crash(queue: Queue, other: Queue) -> None:
    moved, *running = batch = messages(3)
    queue.record(*batch)
    pid = other.db.value("select pg_backend_pid()")
    waits = "select exists (select from pg_locks where not granted and pid = %s)"
    queue.ask("inbox_claim_recorded", [moved], None, 0, commit=False)
    with ThreadPoolExecutor(1) as pool:
        limits = pool.submit(other.record, moved)
        until(lambda: queue.db.value(waits, pid), "the record waits for the handler")
        queue.db.execute("commit")
        assert limits.result() == ""
    assert queue.record(*running) == ""


@both
@pytest.mark.parametrize("attempts", [None, 0])
def test_records_end_with_the_commit_of_their_claim(queue: Queue, attempts: int | None) -> None:
    batch = [Message(f"k{n % 2}", n) for n in range(4)]
    if attempts is not None:
        queue.append(*batch)
    queue.record(*batch)
    assert queue.peek(*batch, attempts=attempts, recorded=True) == "aaaa"
    claimed = queue.ask("inbox_claim_recorded", batch, attempts, 0, commit=False)
    queue.call("inbox_verify", claimed.split()[1])
    queue.db.execute("rollback")
    assert queue.db.count("inbox_started") == 4
    assert queue.claim_recorded(*batch, attempts=attempts) == "aaaa"
    assert (queue.db.count("inbox_started"), queue.db.count("inbox_deferred")) == (0, 0)


@both
def test_peek_returns_the_verdicts_of_a_claim_and_applies_nothing(queue: Queue) -> None:
    new, applied, dead, queued = messages(4)
    follower = Message(queued.key, 4)
    queue.claim(applied, attempts=None)
    queue.requeue(dead, None, attempts=None)
    queue.append(queued)
    batch = [new, applied, dead, queued, follower, new]
    assert [queue.peek(one) for one in batch] == list("adfwsa")
    assert queue.peek(new, new) == "ad"
    assert queue.peek(*batch) == queue.claim(*batch, attempts=None) == "adfwsd"
    queue.append(follower)
    assert queue.peek(queued, follower, attempts=0) == "aa"
    assert queue.peek(follower, attempts=0) + queue.peek(queued, attempts=1) == "ww"
    assert queue.drain() == [3, 4]


@both
def test_peek_leaves_nothing_of_a_queued_duplicate(queue: Queue) -> None:
    applied, new = batch = messages(2)
    queue.append(*batch)
    id = applied.id.bytes if queue.is_mysql else applied.id
    accept = "insert into outbox.inbox (consumer, message_id, accepted_at) values (%s, %s, now())"
    queue.db.execute(accept, "billing", id)
    queue.record(*batch)
    assert queue.peek(*batch, attempts=0, recorded=True) == "da"
    assert queue.db.count("inbox_started") == 1
    assert queue.drain() == [new.n]


def test_peek_at_new_messages_writes_nothing(queue: Queue, db: Database) -> None:
    assert queue.ask("inbox_peek", messages(2), None, False, commit=False) == "aa"
    assert db.value("select pg_current_xact_id_if_assigned()") is None


@both
def test_key_is_draining_unless_its_first_message_is_held_up(queue: Queue, other: Queue) -> None:
    firsts = [Message(f"k{n}", n, store="eu") for n in range(5)]
    _, running, retrying, postponed, blocked = firsts
    queue.append(*firsts)
    queue.requeue(retrying, HOUR)
    queue.requeue(postponed, HOUR, uses_attempt=False)
    queue.requeue(blocked, None, block_key=True)
    assert other.claim(running, commit=False) == "a"
    assert queue.draining(*messages(6)) == "110001"
    other.db.execute("commit")
    queue.end_backoffs()
    assert queue.draining(*messages(6)) == "111101"


@both
def test_invalid_arguments_are_rejected(queue: Queue) -> None:
    for name, *arguments in [
        ("inbox_fetch_lanes", queue.run, "", 1, 0),
        ("inbox_run_heartbeat", "one", queue.run, "paused", 0, 1000),
        ("inbox_run_heartbeat", "one", None, "start", 0, 1000),
        ("inbox_record", Message("k", 0).reference, queue.run, -1, False),
        ("inbox_record", "00", queue.run, 0, False),
        ("inbox_peek", "00", None, False),
        ("inbox_draining", "00"),
    ]:
        with pytest.raises((psycopg.DataError, pymysql.Error), match="invalid|96 hex digits"):
            queue.call(name, "billing", *arguments)


def test_calls_do_not_scan_a_long_lane_or_other_records(queue: Queue, db: Database) -> None:
    first, from_broker = Message("busy", 0), Message("busy", 1).reference
    calls = [
        f"inbox_fetch_lanes('billing', '{queue.run}', '', 4, 1)",
        f"inbox_run_heartbeat('billing', 'one', '{queue.run}', 'alive', 0, 1000)",
        f"inbox_record('billing', '{from_broker}', '{queue.run}', 0, false)",
        f"inbox_claim_recorded('billing', '{first.reference}', 0, 0)",
        f"inbox_peek('billing', '{from_broker}', null, true)",
        f"inbox_draining('billing', '{from_broker}')",
        "inbox_queues()",
    ]
    db.execute("vacuum analyze outbox.inbox_deferred, outbox.inbox_started, outbox.inbox_suspect")
    queue.append(first)
    queue.record(first, limit=1)
    small = [buffers(db, call) for call in calls]
    queue.append(*(batch := [Message("busy", n) for n in range(9000)]))
    queue.record(*batch, limit=9000)
    for call, few in zip(calls, small, strict=True):
        assert buffers(db, call) <= 3 * few, call

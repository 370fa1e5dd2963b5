"""What the SQL functions show an operator about a consumer's messages, and how they repair them."""

import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from uuid import UUID

import psycopg
import pymysql
import pytest

import test_queue_functions
from queue_calls import Message, Queue, text
from support import until
from test_queue_functions import HOUR, MYSQL, both, numbers

mysql = test_queue_functions.mysql
queue = test_queue_functions.queue
other = test_queue_functions.other


def listed(
    queue: Queue, kind: str, *messages: Message, after: int = 0, limit: int = 100
) -> dict[UUID, dict[str, Any]]:
    rows = queue.call("inbox_messages", "billing", kind, queue.ids(*messages), after, limit)
    return {as_id(row["message_id"]): row for row in rows}


def shown(queue: Queue, one: Message, *names: str) -> tuple[Any, ...]:
    row = listed(queue, "ids", one)[one.id]
    return tuple(text(row[name]) for name in names)


def as_id(value: UUID | bytes) -> UUID:
    return value if isinstance(value, UUID) else UUID(bytes=value)


def repair(queue: Queue, verb: str, *messages: Message) -> set[int]:
    """Returns the numbers of the messages that were changed."""
    arguments = queue.batch(*messages)[:5] if verb == "rerun" else [queue.ids(*messages)]
    ids = [as_id(*row.values()) for row in queue.call(f"inbox_{verb}", "billing", *arguments)]
    return {one.n for one in messages if one.id in ids}


def fail(queue: Queue, one: Message, retry_ms: int | None = HOUR, trace: str = "at bill") -> None:
    queue.requeue(one, retry_ms)
    queue.call("inbox_record_failure", "billing", one.id.hex, "order.placed", trace)


def traces(queue: Queue) -> list[str]:
    return [text(trace) for (trace,) in queue.db.execute("select trace from outbox.inbox_failure")]


@both
def test_each_message_has_its_state(queue: Queue) -> None:
    states = ["done", "retrying", "blocked", "postponed", "dead", "blocked", "running", "waiting"]
    every = [Message(key, n) for n, key in enumerate("abbcddee")]
    done, retrying, blocked, postponed, dead, _, running, _ = every
    queue.append(*every)
    queue.claim(done)
    fail(queue, retrying)
    queue.requeue(postponed, HOUR, uses_attempt=False)
    queue.requeue(dead, None, block_key=True)
    queue.describe(oldest=[{"id": str(running.id), "type": "", "ms": 5}])

    rows = listed(queue, "ids", *every, done, Message("unknown", 9))
    assert [text(rows.pop(one.id)["state"]) for one in every] == states
    assert not rows
    assert set(listed(queue, "failing")) == {retrying.id, postponed.id, dead.id}
    names = ("topic", "event_type", "key", "attempts", "error", "trace", "behind", "holds_key")
    assert shown(queue, retrying, *names) == (
        "t",
        "order.placed",
        "b",
        1,
        "failed",
        "at bill",
        1,
        1,
    )
    assert shown(queue, dead, *names) == ("t", "t", "d", 1, "failed", None, 1, 1)
    assert all(shown(queue, retrying, "failed_at", "next_attempt_at"))
    assert all(shown(queue, done, "applied_at"))
    assert as_id(listed(queue, "ids", blocked)[blocked.id]["blocked_by"]) == retrying.id
    [consumer] = queue.call("inbox_consumers")
    assert (consumer["dead"], consumer["paused_at"]) == (1, None)
    assert consumer["failing_since"]


@both
def test_lists_are_bounded_and_continue(queue: Queue) -> None:
    every = [Message(f"k{n}", n, UUID(int=n + 1), store="eu") for n in range(8)]
    queue.append(*every)
    for one in every:
        fail(queue, one, HOUR if one.n < 4 else None)
    rows = listed(queue, "failing", limit=2).values()
    assert sorted(text(row["state"]) for row in rows) == ["dead", "dead", "retrying", "retrying"]
    assert {(row["trace"], text(row["store"])) for row in rows} == {(None, "eu")}
    assert list(listed(queue, "queued", every[0], limit=2)) == [every[1].id, every[2].id]
    letter, holds_key = shown(queue, every[4], "letter", "holds_key")
    assert list(listed(queue, "dead", after=letter, limit=2)) == [every[5].id, every[6].id]
    assert not holds_key


@both
def test_unreadable_envelope_hides_no_failure(queue: Queue) -> None:
    queue.append(one := Message("k", 1))
    fail(queue, one)
    queue.db.execute("update outbox.inbox_deferred set envelope = %s", b"\xff{")
    assert shown(queue, one, "topic", "event_type", "error") == (None, "order.placed", "failed")


@both
def test_trace_is_bounded_and_belongs_to_its_error(queue: Queue) -> None:
    queue.append(one := Message("k", 1))
    fail(queue, one, trace="é" * 9000)
    assert shown(queue, one, "trace") == ("é" * 4096,)
    queue.requeue(one, HOUR, attempts=1, error="another")
    assert shown(queue, one, "error", "trace") == ("another", None)


@both
def test_reports_and_erasure_delete_traces_without_a_message(queue: Queue) -> None:
    kept, applied, retrying, dead = every = [Message(key, 1) for key in "abcd"]
    queue.append(*every)
    fail(queue, kept, None, "kept")
    fail(queue, applied, 0)
    assert queue.claim(applied, attempts=1) == "a"
    queue.describe()
    assert traces(queue) == ["kept"]

    fail(queue, retrying)
    fail(queue, dead, None)
    queue.call("erase", json.dumps({"keys": ["c", "d"]}), False)
    # Its handler was still running.
    fail(queue, retrying)
    assert traces(queue) == ["kept"]


@both
def test_retry_ends_a_backoff_and_a_postponement(queue: Queue) -> None:
    every = [Message(key, n) for n, key in enumerate("aabc")]
    queue.append(*every)
    fail(queue, every[0])
    queue.requeue(every[2], HOUR, uses_attempt=False)
    fail(queue, every[3])
    assert queue.drain() == []
    assert repair(queue, "retry_now", *every[:3]) == {0, 2}
    assert sorted(queue.drain()) == [0, 1, 2]
    assert not repair(queue, "retry_now", *every[:3])


@both
def test_discard_is_final_and_lets_the_key_continue(queue: Queue) -> None:
    every = [Message("k", n) for n in range(4)]
    queue.append(*every)
    fail(queue, every[0])
    assert queue.drain() == []
    assert repair(queue, "discard", every[2]) == {2}
    assert shown(queue, every[0], "behind") == (2,)
    assert repair(queue, "discard", every[0], every[2]) == {0}
    assert queue.drain() == [1, 3]
    assert shown(queue, every[0], "state", "applied_at") == ("done", None)
    assert queue.append(every[0], every[2].resent()) == "fa"


@both
def test_repairs_skip_a_running_handler_without_waiting(queue: Queue, other: Queue) -> None:
    queue.append(one := Message("k", 1))
    fail(queue, one, 0)
    assert other.claim(*other.fetch(), attempts=1, commit=False) == "a"
    for verb in ("retry_now", "discard", "rerun"):
        assert not repair(queue, verb, one)
    other.db.execute("commit")
    assert all(shown(queue, one, "applied_at"))


@pytest.mark.parametrize("queue", [MYSQL], indirect=True)
def test_retry_waits_for_a_fetch_that_has_locked_the_message(queue: Queue, other: Queue) -> None:
    queue.append(one := Message("k", 1))
    fail(queue, one)
    # The first step of a fetch locks every changed row, due or not.
    other.db.execute("begin")
    other.db.execute("call outbox_inbox_adopt('billing')")
    waiting = """select count(*) from information_schema.processlist
                  where db = database() and command = 'Query' and time > 0
                    and id <> connection_id()"""
    with ThreadPoolExecutor() as pool:
        retry = pool.submit(repair, queue, "retry_now", one)
        until(lambda: retry.done() or other.db.value(waiting), "the retry waits")
        other.db.execute("commit")
    assert retry.result() == {1}
    assert queue.drain() == [1]


@both
def test_discard_skips_what_a_process_may_run_without_a_lock(queue: Queue, other: Queue) -> None:
    every = [Message(key, n) for n, key in enumerate("aabbc")]
    queue.append(*every)
    fail(queue, every[4], 0)
    assert len(other.fetch()) == len(every)
    assert not repair(queue, "discard", *every)
    # A key that has failed is leased until the next fetch, but nothing of it can run.
    fail(other, every[2])
    assert repair(queue, "discard", *every) == {2, 3}
    other.fetch(0)
    assert repair(queue, "discard", *every) == {0, 1, 4}


@both
def test_paused_consumer_fetches_nothing(queue: Queue) -> None:
    def set_paused(paused: bool) -> bool:
        return bool(*queue.call("inbox_set_paused", "billing", paused)[0].values())

    assert [set_paused(True), set_paused(True)] == [True, False]
    queue.append(Message("k", 1))
    assert queue.fetch_lanes(9, 9) == []
    if not queue.is_mysql:
        assert queue.fetch() == queue.due() == []
    assert queue.describe()["paused"] is True
    assert [set_paused(False), set_paused(False)] == [True, False]
    assert queue.describe()["paused"] is False
    assert numbers(queue.fetch_lanes(9, 9)) == [1]


@both
def test_rerun_queues_applied_messages_once_and_prunes_nothing(queue: Queue) -> None:
    every = [Message("k", n) for n in range(5)]
    queue.append(*every[:4])
    fail(queue, every[0], None)
    queue.append(every[0].resent())
    assert queue.drain() == [1, 2, 3, 0]
    assert repair(queue, "rerun", every[4], *every[:3]) == {0, 1, 2}
    assert not repair(queue, "rerun", *every[:3])
    assert not listed(queue, "failing")
    assert queue.drain() == [0, 1, 2]
    assert queue.db.value("select count(*) from outbox.inbox_pruned") == 0


@both
def test_rerun_is_rejected_for_a_consumer_without_a_queue(queue: Queue) -> None:
    queue.claim(one := Message("k", 1), attempts=None)
    with pytest.raises((psycopg.Error, pymysql.Error), match="reads no queue"):
        repair(queue, "rerun", one)
    assert shown(queue, one, "state") == ("done",)


@both
def test_landmark_is_lost_by_a_restore_but_not_by_a_rerun_or_pruning(queue: Queue) -> None:
    def is_lost() -> bool:
        [row] = queue.call("inbox_landmark", "billing", mark["message_id"], mark["accepted_at"])
        return bool(row["is_lost"])

    queue.append(Message("k", 0), last := Message("k", 1))
    queue.drain()
    [mark] = queue.call("inbox_landmark", "billing", None, None)
    assert (mark["is_lost"], as_id(mark["message_id"]), is_lost()) == (False, last.id, False)
    repair(queue, "rerun", last)
    assert not is_lost()
    queue.drain()
    queue.call("prune_inbox", "billing", 1e-6 if queue.is_mysql else "1 microsecond", 9)
    assert not is_lost()
    queue.db.execute("delete from outbox.inbox_pruned")
    assert is_lost()


@both
def test_message_is_applied_or_discarded_but_never_both(queue: Queue, other: Queue) -> None:
    def consume() -> bool:
        while jobs := other.fetch_lanes(8, 2):
            applied.extend(job.n for job in jobs if other.claim(job) == "a")
        return not other.db.count("inbox_deferred")

    applied: list[int] = []
    every = [Message(f"k{n % 4}", n) for n in range(90)]
    queue.append(*every)
    with ThreadPoolExecutor() as pool:
        running = pool.submit(consume)
        discarded = [n for one in every[::3] for n in repair(queue, "discard", one)]
    running.result()
    # A lane that a repair had locked steps aside for a moment.
    until(consume, "a drain")
    assert sorted(applied + discarded) == list(range(90))
    assert sorted(applied, key=lambda n: n % 4) == sorted(applied, key=lambda n: (n % 4, n))


@both
def test_failures_are_read_without_the_backlog_behind_them(queue: Queue) -> None:
    def rows_read() -> int:
        if queue.is_mysql:
            return sum(int(n) for _, n in queue.db.execute("show status like 'Handler_read%'"))
        counts = "pg_stat_get_xact_tuples_returned(oid)"
        ours = "relnamespace = 'outbox'::regnamespace"
        return int(queue.db.value(f"select sum({counts}) from pg_class where {ours}"))

    queue.append(first := Message("k", 0), *(Message("k", n) for n in range(2000)))
    fail(queue, first)
    queue.describe()
    queue.db.execute("begin")
    before = rows_read()
    assert listed(queue, "failing")[first.id]["behind"] == 2000
    assert queue.call("inbox_consumers")
    assert rows_read() - before < 500
    queue.db.execute("commit")

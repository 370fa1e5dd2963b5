"""The warnings with which the database responds to a process's report."""

from pathlib import Path
from typing import Any

import test_queue_functions
from queue_calls import Queue, text
from support import outbox
from test_queue_functions import both

mysql = test_queue_functions.mysql
queue = test_queue_functions.queue


def warned(queue: Queue, **report: Any) -> str:
    return "\n".join(queue.describe(**report)["warnings"])


def handled(*topics: str) -> list[dict[str, Any]]:
    return [{"topic": topic, "type": "é\0", "applied": 1} for topic in topics]


@both
def test_consumer_is_unfed_after_a_minute_without_a_broker_or_a_destination(queue: Queue) -> None:
    assert [warned(queue, source="inbox") for _ in range(4)] == [""] * 4
    queue.pass_time(61)
    assert "`outbox init --consumer billing`" in warned(queue, source="inbox")
    assert not warned(queue, source="kafka")
    queue.append()
    assert not warned(queue, source="inbox")


@both
def test_topic_that_the_source_lacks_is_named_before_and_after_the_move(queue: Queue) -> None:
    types, topics = handled("orders", "shop.carts", "refunds", "a-b"), ["orders", "shop.*", "a_b"]
    assert not warned(queue, source="inbox", topics=[], types=types)
    assert "Kafka: a-b, refunds." in warned(queue, source="inbox", topics=topics, types=types)
    moved = Queue(queue.db)
    assert not warned(moved, source="rabbitmq", topics=["queue"])
    assert "moved to Kafka: a-b, refunds." in warned(moved, source="kafka", topics=topics)
    assert not warned(moved, source="kafka", topics=["a-b", "refunds"])
    assert not warned(moved, source="kafka", topics=topics)


@both
def test_lost_commit_is_noticed_but_a_lost_response_is_not(queue: Queue) -> None:
    first = queue.describe(sequence=None)["sequence"]
    queue.describe(sequence=first)
    last = queue.describe(sequence=first)
    assert not last["warnings"]
    queue.db.execute("update outbox.inbox_run set sequence = %s", first)
    assert "back in time" in warned(queue, sequence=last["sequence"])
    assert "back in time" in warned(queue)
    queue.pass_time(3601)
    assert not warned(queue)
    queue.db.execute("delete from outbox.inbox_run")
    assert "back in time" in warned(queue, sequence=last["sequence"])


@both
def test_bad_or_large_report_fails_no_heartbeat(queue: Queue) -> None:
    queue.describe(workers=7, types=handled("t" * 40_000))
    assert text(queue.db.value("select report from outbox.inbox_run")) == '{"workers": 7}'
    for report in (None, "{", "[]", '{"source": "inbox", "types": 1, "sequence": "x"}'):
        [row] = queue.call("inbox_run_report", "billing", queue.run, report)
        assert '"warnings": []' in text(*row.values())


@both
def test_local_destination_feeds_a_consumer_while_it_is_declared(
    queue: Queue, tmp_path: Path
) -> None:
    def declare(broker: str) -> None:
        config = tmp_path / "outbox.toml"
        destination = f'[[destination]]\nname = "d"\ntopics = ["*"]\nbroker = "{broker}"'
        config.write_text(f'[store]\nurl = "{queue.db.url}"\n{destination}')
        outbox("relay", "--once", "--config", str(config))

    queue.call("enqueue", "t", "1", None)
    declare("inbox:billing")
    assert queue.db.count("inbox_fence") == 1
    assert not any(warned(queue, source="inbox") for _ in range(3))
    declare("inbox:billing2")
    run = Queue(queue.db)
    warnings = [bool(warned(run, source="inbox")) for _ in range(3)]
    outbox("destination", "remove", "d", "--yes", "--store", queue.db.url)
    assert warnings == [False, False, True]

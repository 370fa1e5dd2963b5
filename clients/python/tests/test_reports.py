"""Stack traces and reports stay useful within their bounds."""

# ruff: noqa: F811 (imported fixtures)

import asyncio
import json
import threading
from typing import Any

import pytest
from memory import MemorySource, message
from test_consumer import consume  # noqa: F401

from commitsend.consumer import AsyncDatabase, Consumer, Database, cancellation
from commitsend.consumer._job import Job
from commitsend.consumer._report import Report
from commitsend.consumer._scheduler import Scheduler
from commitsend.consumer._trace import stack_trace


@pytest.mark.parametrize("kind", [Database, AsyncDatabase])
def test_trace_of_a_timeout_shows_where_the_handler_waits(
    kind: Any, url: str, consume: Any, observer: Any, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def call_the_bank(*_: object) -> None:
        if kind is Database:
            waits.set()
            cancellation().wait()
        else:
            asyncio.get_running_loop().call_soon(waits.set)
            await asyncio.Event().wait()

    def until(source: MemorySource) -> bool:
        if waits.is_set():
            waits.clear()
            source.engine._sessions["worker-0"]._deadline = 0
        return source.is_acknowledged()

    waits = threading.Event()
    consume(kind.psycopg(url), [message()], call_the_bank, until, workers=1, max_attempts=1)
    [[trace]] = observer.execute(
        "select trace from outbox.inbox_failure where consumer = %s", [name]
    )
    for text in (trace, caplog.text):
        assert "in call_the_bank" in text
        assert "the handler timed out" in text


def test_long_trace_keeps_the_handler_the_throw_and_the_cause() -> None:
    code = "".join(f"def step{n}(): step{n + 1}()\n" for n in range(300))
    code += r"def step300(): raise ValueError('\ud800\0é' * 9000) from OSError('the cause')"
    library: dict[str, Any] = {}
    exec(compile(code, "/site-packages/orm.py", "exec"), library)
    with pytest.raises(ValueError, match="é") as raised:
        library["step0"]()
    trace = stack_trace(raised.value)
    assert len(trace.encode()) <= 8192
    assert "\0" not in trace
    for part in (__file__, "in step300", "ValueError: ", "OSError: the cause"):
        assert part in trace


@pytest.mark.parametrize("suffix", ["", "🦀" * 1000], ids=["short", "long"])
def test_report_is_bounded_whatever_types_arrive(suffix: str) -> None:
    consumer = Consumer("c", print, database=Database.psycopg(""))
    report = Report(consumer._settings, Scheduler(), consumer._state)
    jobs = [Job(message(headers={"ce_type": f"{n}\0{suffix}"})) for n in range(500)]
    report.count(jobs, applied=True)
    text = report.to_json()
    assert len(text.encode("ascii")) <= 32 * 1024
    assert r"\u0000" not in text
    assert 0 < len(json.loads(text)["types"]) <= 100

"""README's example runs on PostgreSQL alone, and then on Kafka with the changes that it shows."""

import os
import re
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from brokers import Kafka
from pages import blocks, command, patched
from scenario import Start
from support import DOWNLOADS, ROOT, run, unique, variable
from test_packages import BROKER_LIBRARIES, orders, owner_url, repository  # noqa: F401

README = "README.md"


def example(text: str) -> str:
    return next(block for block in blocks(README, "python") if text in block)


def test_first_handler_has_at_most_ten_lines() -> None:
    lines = example("Consumer(").splitlines()
    assert len([line for line in lines if line and not line.startswith(("import ", "from "))]) <= 10


@pytest.mark.parametrize("moves", [False, True], ids=["alone", "then-with-kafka"])
def test_example_runs_without_a_broker(
    moves: bool,
    owner_url: str,  # noqa: F811
    repository: str,  # noqa: F811
    spawn: Start,
    tmp_path: Path,
    request: pytest.FixtureRequest,
) -> None:
    venv, binary = tmp_path / "venv", Path(variable("OUTBOX_TEST_BINARY"))
    run(sys.executable, "-m", "venv", venv)
    variables = {
        "DATABASE_URL": owner_url,
        "OUTBOX_GIT": repository,
        "PATH": f"{venv}/bin:{binary.parent}:{os.environ['PATH']}",
        "PYTHONUNBUFFERED": "1",
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
    }

    def shell(line: str) -> None:
        run("bash", "-ec", line, cwd=tmp_path, **variables, **DOWNLOADS)

    def expect_the_order(handler: str) -> None:
        start = f"exec {command(README, 'outbox relay')}"
        relay = spawn("bash", "-c", start, OUTBOX_RELAY_LISTEN="127.0.0.1:0", **variables)
        if "enqueue(" not in handler:
            run(venv / "bin/python", "-c", example("enqueue("), **variables)
        consumer = spawn(venv / "bin/python", "-c", handler, **variables)
        consumer.until(lambda: "order 42" in consumer.output(), "the handler runs")
        consumer.stop()
        relay.stop()

    shell(command(README, "pip install"))
    assert [path for name in BROKER_LIBRARIES for path in venv.rglob(name)] == []
    shell(command(README, "outbox init"))
    expect_the_order(example("Consumer("))
    if not moves:
        return

    topic: Kafka = request.getfixturevalue("orders")
    shell(re.search(r"pip install confluent-kafka", (ROOT / README).read_text())[0])
    diff = blocks(README, "diff")[0].replace("localhost:9092", urlsplit(topic.url).netloc)
    config = tmp_path / "outbox.toml"
    settings, handler = patched(diff, config.read_text(), example("Consumer("))
    config.write_text(settings)
    expect_the_order(handler)
    assert topic.unacknowledged(unique("nobody")) == 1

"""Selects the seeds, and runs them side by side from the start of the session."""

import os
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest

import scenario
from databases import Postgres
from plan import Plan, covering_plans
from support import STOPPING

PROGRAMS = ("OUTBOX_TEST_BINARY", "OUTBOX_TEST_SERVICE")
SERVERS = ("OUTBOX_TEST_POSTGRES_URL", "OUTBOX_TEST_MYSQL_URL")


def pytest_addoption(parser: pytest.Parser) -> None:
    add = parser.getgroup("pairs").addoption
    add("--seeds", "--seed", help="seeds and ranges without their ends, such as 7,20..30")
    add("--binary", help="another `outbox` program to test")
    add("--side-by-side", type=int, default=6, help="seeds at a time; default: %(default)s")
    add("--patience", type=float, default=90, help="seconds without progress; default: %(default)s")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.binary:
        directory = Path(os.environ.get("OUTBOX_TEST_WORKING_DIRECTORY", "."))
        os.environ["OUTBOX_TEST_BINARY"] = str((directory / config.option.binary).resolve())
    if config.option.collectonly:
        return
    if unset := [name for name in PROGRAMS + SERVERS if not os.environ.get(name)]:
        raise pytest.UsageError(f"{unset[0]} is not set. Hint: run `cargo xtask chaos --pairs`")


def parse_seeds(text: str) -> Iterator[int]:
    for part in text.split(","):
        first, _, end = part.partition("..")
        yield from range(int(first), int(end or int(first) + 1))


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "plan" not in metafunc.fixturenames:
        return
    seeds = metafunc.config.option.seeds
    plans = [Plan.draw(seed) for seed in parse_seeds(seeds)] if seeds else covering_plans()
    metafunc.parametrize("plan", plans, ids=str)


@pytest.fixture(scope="session", autouse=True)
def runs(request: pytest.FixtureRequest) -> Iterator[dict[Plan, Future[str | None]]]:
    option = request.config.option
    calls = [item.callspec for item in request.session.items if hasattr(item, "callspec")]
    plans = [call.params["plan"] for call in calls if "plan" in call.params]
    pool = ThreadPoolExecutor(option.side_by_side)
    yield {plan: pool.submit(scenario.run, plan, option.patience) for plan in plans}
    STOPPING.set()
    pool.shutdown(cancel_futures=True)
    Postgres.drop_templates()

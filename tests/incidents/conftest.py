"""Selects the seeds, and runs them side by side from the start of the session."""

import os
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

import scenario
from plan import STORES, ConsumerPlan, Options, Plan
from stores import Postgres
from support import STOPPING

FIRST_SEED = int(os.environ.get("OUTBOX_TEST_SEED", 0))
SEEDS = range(FIRST_SEED, FIRST_SEED + 8)
# In every run. Together they have both modes, every bound on holding, and the common incidents.
DEFAULT_SEEDS = {"postgres": (3, 5), "mysql": (10, 33), "sqlite": (12, 30)}


def pytest_addoption(parser: pytest.Parser) -> None:
    add = parser.getgroup("incidents").addoption
    add("--seeds", help="seeds and ranges without their ends, such as 7,20..30")
    add("--stores", default=",".join(STORES), help="default: %(default)s")
    add("--side-by-side", type=int, default=12, help="seeds at a time; default: %(default)s")
    add("--patience", type=float, default=120, help="seconds to converge; default: %(default)s")
    add("--keep-going", action="store_true", help="continue a seed after a wrong quiet point")
    add("--released", action="store_true", help="use only the fields and settings of 1.0.0")


def parse_seeds(text: str) -> Iterator[int]:
    for part in text.split(","):
        first, _, end = part.partition("..")
        yield from range(int(first), int(end or int(first) + 1))


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "plan" not in metafunc.fixturenames:
        return
    option = metafunc.config.option
    stores = option.stores.split(",")
    if unknown := set(stores) - set(STORES):
        raise pytest.UsageError(f"unknown stores {unknown}. Hint: choose from {STORES}")
    given = list(parse_seeds(option.seeds)) if option.seeds else []
    cases = {(seed, store) for store in stores for seed in given or (*DEFAULT_SEEDS[store], *SEEDS)}
    plans = [Plan.draw(store, seed, option.released) for seed, store in sorted(cases)]
    # SQLite and 1.0.0 have no queue. Two seeds in a row have both values of `on_dead`.
    queues = [store for store in stores if store != "sqlite" and not option.released]
    consumers = [ConsumerPlan(store, seed) for seed in given or SEEDS[:2] for store in queues]
    # A consumer's seeds wait longest for alerts, so they start first.
    metafunc.parametrize("plan", [*consumers, *plans], ids=name_of)


def name_of(plan: Plan | ConsumerPlan) -> str:
    return "consumer-" * isinstance(plan, ConsumerPlan) + f"{plan.store}-{plan.seed}"


@pytest.fixture(scope="session", autouse=True)
def runs(request: pytest.FixtureRequest) -> Iterator[dict[Plan | ConsumerPlan, Future[str | None]]]:
    option = request.config.option
    options = Options(option.released, option.patience, option.keep_going)
    calls = [item.callspec for item in request.session.items if hasattr(item, "callspec")]
    plans = [call.params["plan"] for call in calls if "plan" in call.params]
    pool = ThreadPoolExecutor(option.side_by_side)
    yield {plan: pool.submit(scenario.run, plan, options) for plan in plans}
    STOPPING.set()
    pool.shutdown(cancel_futures=True)
    Postgres.drop_template()

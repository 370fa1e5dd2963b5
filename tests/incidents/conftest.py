"""Selects the seeds, and runs them side by side from the start of the session."""

from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

import scenario
from plan import STORES, Options, Plan
from stores import Postgres
from support import STOPPING

LONG_SEEDS = range(100)
# Short seeds. Together they have both modes, every bound on holding, and the common incidents.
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
    plans = []
    for seed in parse_seeds(option.seeds) if option.seeds else LONG_SEEDS:
        for store in stores:
            is_long = not option.seeds and seed not in DEFAULT_SEEDS[store]
            plan = Plan.draw(store, seed, option.released)
            marks = [pytest.mark.long] * is_long
            plans.append(pytest.param(plan, id=f"{store}-{seed}", marks=marks))
    metafunc.parametrize("plan", plans)


@pytest.fixture(scope="session", autouse=True)
def runs(request: pytest.FixtureRequest) -> Iterator[dict[Plan, Future[str | None]]]:
    option = request.config.option
    options = Options(option.released, option.patience, option.keep_going)
    calls = [item.callspec for item in request.session.items if hasattr(item, "callspec")]
    plans = [call.params["plan"] for call in calls if "plan" in call.params]
    pool = ThreadPoolExecutor(option.side_by_side)
    yield {plan: pool.submit(scenario.run, plan, options) for plan in plans}
    STOPPING.set()
    pool.shutdown(cancel_futures=True)
    Postgres.drop_template()

from concurrent.futures import Future

import pytest

from plan import ConsumerPlan, Plan


def test_every_source_agrees_with_the_ledger(
    plan: Plan | ConsumerPlan, runs: dict[Plan | ConsumerPlan, Future[str | None]]
) -> None:
    if failure := runs[plan].result():
        pytest.fail(failure, pytrace=False)

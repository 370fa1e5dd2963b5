"""The seeds cover what the docs state."""

from itertools import combinations

from plan import FACTORS, REJECTED, RISKY, Plan, all_pairs, covering_plans


def test_each_pair_is_in_a_seed_or_rejected() -> None:
    plans = [Plan.draw(plan.seed) for plan in covering_plans()]
    covered = {frozenset(pair) for plan in plans for pair in combinations(plan.values, 2)}
    sizes = [len(values) for values in FACTORS.values()]
    assert len(all_pairs()) == sum(a * b for a, b in combinations(sizes, 2))
    assert all_pairs() - covered == {pair for pair in REJECTED if len(pair) == 2}


def test_each_risky_combination_is_in_a_seed() -> None:
    assert [r for r in RISKY if not any(r <= plan.values for plan in covering_plans())] == []

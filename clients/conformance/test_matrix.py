"""The matrix has every pair, and its seeds reach every triple."""

import itertools

from matrix import BROKERS, DATABASES, RUNTIMES, combinations


def test_each_scenario_has_every_runtime_database_and_broker():
    for seed in range(9):
        runtimes, databases, brokers = zip(*combinations("scenario", seed=seed), strict=True)
        assert list(runtimes) == RUNTIMES
        assert (set(databases), set(brokers)) == (set(DATABASES), set(BROKERS))


def test_nine_seeds_have_every_triple_of_a_scenario():
    cases = {case for seed in range(9) for case in combinations("scenario", seed=seed)}
    assert cases == set(itertools.product(RUNTIMES, DATABASES, BROKERS))

"""Which runtime, database and broker each scenario runs on."""

import itertools
import os
import zlib
from collections.abc import Sequence

LANGUAGES = ["java", "typescript", "python", "go", "rust"]
# Further runtimes of a language.
VARIANTS = ["python-asyncio", "rust-driver"]
RUNTIMES = LANGUAGES + VARIANTS
DATABASES = ("postgres", "pgbouncer", "mysql")
# `inbox` is no broker: the relay appends to the consumer's queue in the database.
BROKERS = ("kafka", "rabbitmq", "inbox")
SEED = int(os.environ.get("OUTBOX_TEST_SEED", 0))


def combinations(
    scenario: str,
    databases: Sequence[str] = DATABASES,
    brokers: Sequence[str] = BROKERS,
    seed: int = SEED,
) -> list[tuple[str, str, str]]:
    """Pairs a scenario with each runtime once, and with each database and broker at least once.

    A runtime's database and broker rotate with the scenario and with the seed.
    """
    pairs = list(itertools.product(databases, brokers))
    first = zlib.crc32(scenario.encode()) + seed
    return [(runtime, *pairs[turn % len(pairs)]) for turn, runtime in enumerate(RUNTIMES, first)]

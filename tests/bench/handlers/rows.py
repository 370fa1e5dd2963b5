"""The benchmark's rows: what each compares, and its target."""

import statistics
from collections.abc import Mapping
from dataclasses import dataclass, replace

from measure import Case, Condition, Figures
from sides import GO, PG_BOSS, PG_BOSS_ORDERED, RIVER, TYPESCRIPT, Mode, Side

Results = Mapping[Case, list[Figures]]


@dataclass(frozen=True)
class Value:
    """The median of a case's figure, or its ratio to the median of the case `over`."""

    case: Case
    figure: str = "rate"
    over: Case | None = None

    def of(self, results: Results) -> float | None:
        if self.case not in results:
            return None
        median = statistics.median(run[self.figure] for run in results[self.case])
        divisor = Value(self.over, self.figure).of(results) if self.over else 1
        return median / divisor if divisor else None


@dataclass(frozen=True)
class Line:
    title: str
    ours: Value
    baseline: Value
    min_ratio: float | None = None
    max_ratio: float | None = None
    max_value: float | None = None

    def cases(self) -> list[Case]:
        all_cases = (self.ours.case, self.ours.over, self.baseline.case, self.baseline.over)
        return [case for case in all_cases if case]

    def target(self, ours: float, ratio: float | None) -> tuple[str, bool | None]:
        """Returns the target's text, and whether it is met."""
        if self.max_value is not None:
            return f"ours ≤ {self.max_value:g}", ours <= self.max_value
        if self.min_ratio is not None and ratio is not None:
            return f"≥ {self.min_ratio:g}", ratio >= self.min_ratio
        if self.max_ratio is not None and ratio is not None:
            return f"≤ {self.max_ratio:g}", ratio <= self.max_ratio
        return "", None


def drain(mode: Mode, ours: Side, peer: Side, min_ratio: float | None = None) -> Line:
    what = "In batches" if mode == "batch" else "A transaction each"
    title = f"{what}, messages/s: {ours.title} against {peer.title}"
    return Line(title, Value(Case(ours, mode)), Value(Case(peer, mode)), min_ratio)


def latency(ours: Side, peer: Side, figure: str, limit: float) -> Line:
    title = f"Commit to handler at 100/s, {figure} in ms: {ours.title} against {peer.title}"
    values = Value(Case(ours, "latency"), figure), Value(Case(peer, "latency"), figure)
    return Line(title, *values, max_value=limit)


def against_none(title: str, condition: Condition, figure: str, ratio: float | None) -> list[Line]:
    return [
        Line(
            f"{title}: {case.side.title}, {case.mode}",
            Value(replace(case, condition=condition), figure),
            Value(case, figure),
            ratio,
        )
        for case in (Case(GO, "single"), Case(TYPESCRIPT, "batch"))
    ]


def held(ours: Side, peer: Side) -> list[Line]:
    def rate(side: Side, condition: Condition) -> Case:
        return Case(side, "single", condition)

    def share(side: Side) -> Value:
        return Value(rate(side, "held"), over=rate(side, "unheld"))

    title, sides = "Beside a transaction open for 5 minutes", f"{ours.title} against {peer.title}"
    return [
        Line(f"{title}, share of the rate without it: {sides}", share(ours), share(peer), 1),
        Line(f"{title}, messages/s: {sides}", Value(rate(ours, "held")), Value(rate(peer, "held"))),
    ]


PAIRS = ((TYPESCRIPT, PG_BOSS), (GO, RIVER))
ROWS = {
    "drain": [
        drain("single", TYPESCRIPT, PG_BOSS, 1.2),
        drain("single", TYPESCRIPT, PG_BOSS_ORDERED),
        drain("single", GO, RIVER, 1.5),
    ],
    "batch": [
        drain("batch", TYPESCRIPT, PG_BOSS, 1),
        drain("batch", TYPESCRIPT, PG_BOSS_ORDERED, 2.5),
        drain("batch", GO, PG_BOSS),
    ],
    "latency": [
        latency(ours, peer, figure, limit)
        for ours, peer in PAIRS
        for figure, limit in (("p50", 25), ("p99", 100))
    ],
    "million": [
        *against_none("With a million waiting, messages/s", "million", "rate", 0.8),
        *against_none("With a million waiting, consumer's MiB", "million", "consumer_mib", None),
        *against_none("With a million waiting, relay's MiB", "million", "relay_mib", None),
    ],
    "blocked": against_none("With 100,000 blocked keys, messages/s", "blocked", "rate", 0.8),
    "idle": [
        Line(
            "An idle poll with 100,000 blocked keys, buffers",
            Value(Case(TYPESCRIPT, "idle", "blocked"), "buffers"),
            Value(Case(TYPESCRIPT, "idle"), "buffers"),
            max_ratio=2,
        )
    ],
    "transaction": [line for ours, peer in PAIRS for line in held(ours, peer)],
}

"""Compares the counts and ages of each source with the ledger. Each function yields objections."""

import re
import time
from collections.abc import Iterator
from typing import Any

from plan import HOOK, ROUTES
from product import request
from verdict import judge_verdict, waiting_counts
from world import World

# The docs allow an estimate above this many messages.
EXACT_UP_TO = 10_000
# Ages may be rounded to seconds.
ROUNDING = 1.0
# The longest interval between two readings of the gauges, or two points of a chart.
SAMPLED_EVERY = 15.0


def equal(name: str, reported: object, true: object) -> Iterator[str]:
    if reported != true:
        yield f"{name} is {reported}, and the ledger has {true}"


def total_waiting(world: World) -> int:
    return sum(len(world.ledger.waiting(name)) for name in ROUTES)


def count(world: World, name: str, reported: float, true: int, is_exact: bool) -> Iterator[str]:
    """Only a large backlog may be estimated. That includes one of another destination."""
    total = total_waiting(world)
    if is_exact:
        yield from equal(name, reported, true)
    elif total < EXACT_UP_TO or abs(reported - true) > total / 4 or (true and not reported):
        yield f"{name} is estimated at {reported}, and the ledger has {true}"


def age(
    name: str, reported: float | None, due: tuple[float, float] | None, read_after: float
) -> Iterator[str]:
    if due is None or reported is None:
        yield from equal(name, reported, due and f"{time.time() - due[0]:.1f} s")
        return
    least, most = max(0, read_after - due[1]), time.time() - due[0]
    if not least - ROUNDING <= reported <= most + ROUNDING:
        yield f"{name} is {reported:.1f}, and the ledger has {least:.1f} to {most:.1f}"


def dead(world: World, name: str, reported: float, destination: str) -> Iterator[str]:
    """A dead message stays among the dead until a relay has applied its resend."""
    true = len(world.ledger.ended(destination, "dead"))
    requested = sum(entry.requested for entry in world.ledger.waiting(destination))
    if not true <= reported <= true + requested:
        yield from equal(name, reported, true)


def destination_row(world: World, row: Any, read_after: float) -> Iterator[str]:
    """The fields that `status` and the dashboard share."""
    name, ledger = row["name"], world.ledger
    waiting = ledger.waiting(name)
    parts = row["pending"] + row["retrying"] + row["parked"]
    if world.options.released:
        what = f"{name}: pending + retrying + parked"
        yield from count(world, what, parts, len(waiting), row["pending_exact"])
    else:
        yield from count(
            world, f"{name}: waiting", row["waiting"], len(waiting), row["waiting_exact"]
        )
        oldest = row["oldest_waiting_seconds"]
        yield from age(f"{name}: oldest_waiting_seconds", oldest, ledger.oldest(name), read_after)
        # `scheduled` includes unread messages, so it is estimated with a large backlog.
        if total_waiting(world) < EXACT_UP_TO or world.flows(name):
            yield from equal(f"{name}: counts_exact", row["counts_exact"], True)
        if row["waiting_exact"] and parts > row["waiting"]:
            yield f"{name}: pending + retrying + parked is {parts}, and waiting {row['waiting']}"
    yield from dead(world, f"{name}: dead", row["dead"], name)
    yield from equal(f"{name}: expired", row["expired"], len(ledger.ended(name, "expired")))
    if world.flows(name):
        parked = sum(entry.parked for entry in waiting)
        yield from equal(f"{name}: parked", row["parked"], parked)
        yield from equal(f"{name}: retrying", row["retrying"], len(waiting) - parked)
        yield from equal(f"{name}: scheduled", row["scheduled"], len(ledger.scheduled(name)))


def status(world: World) -> Iterator[str]:
    began = time.time()
    report = world.outbox.run("status").json
    yield from equal("destinations", sorted(d["name"] for d in report["destinations"]), [*ROUTES])
    for row in report["destinations"]:
        name = row["name"]
        yield from destination_row(world, row, began)
        oldest = report["oldest_waiting_seconds"].get(name)
        yield from age(f"oldest_waiting_seconds.{name}", oldest, world.ledger.oldest(name), began)
    yield from judge_verdict(world, report["state"], report["problems"])
    if not all(row.get("waiting_exact", True) for row in report["destinations"]):
        for row in world.outbox.run("status", "--exact").json["destinations"]:
            yield from equal(f"--exact: {row['name']}: waiting_exact", row["waiting_exact"], True)
            yield from destination_row(world, row, began)


def doctor(world: World) -> Iterator[str]:
    result = world.outbox.run("doctor", codes=(0, 1))
    state = result.json["state"]
    problems = [finding for finding in result.json["findings"] if finding["state"] != "ok"]
    yield from judge_verdict(world, state, problems)
    if result.code != (state in ("error", "unknown")):
        yield f"exits with {result.code} for the verdict {state}"


def dead_groups(world: World) -> Iterator[str]:
    report = world.outbox.run("dead", "groups").json
    yield from dead(world, "the dead", sum(g["messages"] for g in report["groups"]), HOOK)
    if world.is_healthy():
        held = sum(group["messages"] for group in report.get("retrying", {}).get("groups", []))
        yield from equal("the retrying", held, len(world.ledger.rejected()))


def view(world: World) -> Iterator[str]:
    rows = world.store.statuses()
    for name in ROUTES:
        for entry, allowed, is_waiting in world.ledger.statuses(name, world.flows(name)):
            found = rows.pop((name, entry.message.id), [])
            if len(found) != 1 or found[0][0] not in allowed or found[0][1] != is_waiting:
                true = f"{' or '.join(sorted(allowed))}, {is_waiting}"
                yield f"status and waiting are {found}, and the ledger has {true}: {entry}"
    for (name, id), found in rows.items():
        yield f"{id} is {found} at {name}, and the ledger has no such message there"


def metrics(world: World) -> Iterator[str]:
    read_after = time.time() - SAMPLED_EVERY
    text = request(world.metrics_port, "/metrics")
    series = re.findall(r'^outbox_relay_(\w+)\{destination="(\w+)"\} (\S+)$', text, re.MULTILINE)
    for name in ROUTES:
        gauges = {gauge: float(value) for gauge, label, value in series if label == name}
        needed = {"dead_messages", "outage"}
        if not world.options.released:
            needed |= {"waiting", "waiting_exact", "oldest_waiting_seconds"}
        if absent := needed - set(gauges):
            yield f"{name}: no series for {sorted(absent)}"
            continue
        waiting, due = len(world.ledger.waiting(name)), world.ledger.oldest(name)
        yield from dead(world, f"{name}: dead_messages", gauges["dead_messages"], name)
        if (is_out := world.is_out(name)) is not None:
            yield from equal(f"{name}: outage", gauges["outage"], float(is_out))
        if not world.options.released:
            is_exact = gauges["waiting_exact"] == 1
            yield from count(world, f"{name}: waiting", gauges["waiting"], waiting, is_exact)
            oldest = (
                gauges["oldest_waiting_seconds"]
                if due
                else gauges["oldest_waiting_seconds"] or None
            )
            yield from age(f"{name}: oldest_waiting_seconds", oldest, due, read_after)


def overview(world: World) -> Iterator[str]:
    began = time.time()
    page = world.api("overview?fresh=true")
    for row in page["destinations"]:
        name, summary = row["name"], row["health"]["summary"]
        yield from destination_row(world, row, began)
        yield from age(
            f"{name}: oldest_seconds", row["oldest_seconds"], world.ledger.oldest(name), began
        )
        waiting = len(world.ledger.waiting(name))
        for stated in waiting_counts(summary):
            yield from equal(f"{name}: the number in {summary!r}", stated, waiting)
    yield from judge_verdict(world, page["verdict"]["state"], page["verdict"]["problems"])


def failures(world: World) -> Iterator[str]:
    page = world.api("failures?fresh=true")
    yield from dead(world, "total", page["total"], HOOK)
    yield from dead(world, "the groups' sum", sum(g["messages"] for g in page["failures"]), HOOK)
    if all(map(world.flows, ROUTES)):
        retrying = sum(not entry.parked for entry in world.ledger.waiting(HOOK))
        yield from equal("retrying_total", page["retrying_total"], retrying)


def chart(world: World) -> Iterator[str]:
    """The newest point stands beside the overview's figures on one page."""
    points = world.api("history?range=5m")["points"]
    if not points or not (point := points[-1]["destinations"]):
        yield "the chart has no point"
        return
    waiting = total_waiting(world)
    yield from count(world, "backlog", point["backlog"], waiting, waiting <= EXACT_UP_TO)
    yield from dead(world, "dead", point["dead"], HOOK)
    if dues := [due for name in ROUTES if (due := world.ledger.oldest(name))]:
        oldest = (min(first for first, _ in dues), min(last for _, last in dues))
        yield from age(
            "oldest_seconds", point["oldest_seconds"], oldest, time.time() - SAMPLED_EVERY
        )
    else:
        yield from equal("oldest_seconds", point["oldest_seconds"], 0)

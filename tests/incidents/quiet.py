"""Quiet points: waits until the relay has nothing left to do, and compares every source."""

import functools
import itertools
import time
from collections.abc import Callable, Iterable, Iterator

import alerts
import figures
import reconciliation
from ledger import FAR
from plan import HOOK, ROUTES
from support import Wrong, converge, pause
from world import BACKLOG, World

Source = Callable[[World], Iterable[str]]
# A source with many wrong rows reports this many.
OBJECTIONS_SHOWN = 4
# A scheduled reconciliation runs once a minute.
SCHEDULE = 60


def objections(world: World, source: Source) -> list[str]:
    world.refresh()
    alerts.excuse(world)
    found = list(itertools.islice(source(world), OBJECTIONS_SHOWN))
    # A single run among the source's steps can have added a cause.
    alerts.excuse(world)
    return found


def released_records(world: World) -> Iterator[str]:
    """Stands in for the SQL view, as the signal that the relay has settled what it sent."""
    for row in world.outbox.run("status").json["destinations"]:
        name, records = row["name"], row["retrying"] + row["parked"]
        unread = len(world.ledger.waiting(name)) + len(world.ledger.scheduled(name))
        if (row["pending"] and world.flows(name)) or records > unread:
            yield f"{name} has not settled: {row}"


def unsettled(world: World) -> Iterator[str]:
    if work := list(world.unfinished()):
        yield from work
    elif world.options.released:
        yield from released_records(world)
    else:
        yield from (f"SQL view: {objection}" for objection in figures.view(world))


def run_for(source: Source) -> Source:
    """Without a daemon, only another run can change what a source reports."""

    def after_a_run(world: World) -> Iterable[str]:
        if world.plan.once and world.has_relay and any(source(world)):
            world.run_once()
        return source(world)

    return after_a_run


def settle(world: World) -> None:
    """Waits until all that can happen has happened, and the store has recorded it."""
    delays = [message.deliver_after or 0 for message in world.ledger.messages]
    pause(max(at for at in delays if at < time.time() + FAR / 2) - time.time())
    poll = functools.partial(objections, world, run_for(unsettled))
    waiting = figures.total_waiting(world)
    while left := converge(poll, world.deadline(), 4 if world.plan.once else 1):
        # A long queue may take longer, while it shrinks.
        waiting, before = figures.total_waiting(world), waiting
        if waiting >= before:
            raise Wrong("\n".join(left))
    for name in filter(world.flows, ROUTES):
        for entry in world.ledger.at(name):
            entry.requested = False


def exit_status(world: World) -> Iterator[str]:
    result = world.last_run or world.run_once()
    waits = any(world.ledger.waiting(name) for name in ROUTES)
    yield from figures.equal("the exit status", result.code, BACKLOG if waits else 0)
    yield from figures.equal("backlog", result.json["backlog"], waits)


def sources(world: World) -> Iterator[tuple[str, Source, float]]:
    """Each source with the longest pause between its polls.

    The cheap ones come first. The commands that follow then rarely have to be repeated.
    """
    if world.plan.once and world.has_relay:
        yield "relay --once", run_for(exit_status), 8
    if world.has_relay:
        yield "alerts", run_for(alerts.alerts), 8 if world.plan.once else 1
    if world.daemon.is_up():
        yield "metrics", figures.metrics, 2
    else:
        world.dashboard.start()
    yield "dashboard overview", figures.overview, 8
    yield "dashboard failures", figures.failures, 8
    if world.daemon.is_up():
        yield "dashboard chart", figures.chart, 4
    else:
        world.dashboard.stop()
    yield "status", figures.status, 8
    yield "doctor", figures.doctor, 8
    if world.ledger.rejected() or world.ledger.ended(HOOK, "dead"):
        yield "dead groups", figures.dead_groups, 8
    yield "reconcile with the broker", reconciliation.with_broker, 8
    if world.plan.seed % 2:
        yield "reconcile with the receiver's ids", reconciliation.with_receiver, 8


def compare(world: World) -> list[str]:
    """Returns what the sources still get wrong after they have had time to catch up."""
    settle(world)
    deadline = world.deadline() + SCHEDULE * world.plan.scheduled_reconcile
    wrong = []
    for name, source, longest_pause in sources(world):
        poll = functools.partial(objections, world, source)
        # One source that uses up the time must not make the others look wrong.
        left = converge(poll, max(deadline, time.time() + 1), longest_pause)
        wrong += [f"{name}: {objection}" for objection in left]
    wrong += [f"alerts: {objection}" for objection in alerts.false_alarms(world)]
    alerts.begin_round(world)
    world.note("quiet point: " + "; ".join(map(world.ledger.summary, ROUTES)))
    return wrong

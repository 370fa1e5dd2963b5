"""Compares the pager's notifications with the ledger: which must fire, which may, and which end."""

import time
from collections.abc import Iterator

from endpoints import Notification
from ledger import OK
from plan import HOOK, LOG, ROUTES
from reconciliation import absent, must_be_reported
from world import FEW, World

# What an alert is about, and its destination. An `outage` with a cause is about that cause.
Subject = tuple[str, str | None]
HELD, REJECTED = "held", "rejected"
LAG_AFTER = 300


def about(notification: Notification) -> Subject:
    cause = notification.cause if notification.kind == "outage" else None
    return (cause or notification.kind).partition(":")[0], notification.destination


def named(world: World, cause: str) -> Subject:
    """A released relay has one `outage` for all causes."""
    return "outage" if world.options.released else cause, HOOK


def total_outage(world: World, destination: str) -> Subject:
    return named(world, REJECTED) if world.is_reachable(destination) else ("outage", destination)


def causes(world: World) -> set[Subject]:
    """The alerts that may be firing now."""
    ledger, found = world.ledger, set[Subject]()
    for name in ROUTES:
        if world.is_out(name) is not False:
            found.add(total_outage(world, name))
        if (due := ledger.oldest(name)) and time.time() - due[0] >= LAG_AFTER:
            found.add(("lag", name))
    if ledger.rejected() and not world.receiver.is_flaky:
        found.add(named(world, HELD))
    if any(entry.end == "dead" or ledger.may_be_dead(entry) for entry in ledger.at(HOOK)):
        found.add(("dead", HOOK))
    if world.plan.scheduled_reconcile and (absent(world) or not world.is_reachable(LOG)):
        found.add(("losses", LOG))
    if absent(world) & world.broker.lost:
        found.add(("losses", LOG))
    return found


def excuse(world: World) -> None:
    """Allows the alerts whose causes exist now, until the next quiet point."""
    world.excuses |= causes(world)
    bad = sum(entry.answer != OK for entry in world.ledger.waiting(HOOK))
    if bad or world.receiver.rejects_with:
        world.excuses.add(named(world, HELD))
    # Until another message passes, several bad ones look like a receiver that rejects everything.
    if bad > FEW:
        world.excuses.add(named(world, REJECTED))


def begin_round(world: World) -> None:
    # A summary of dead messages can follow a minute after them.
    world.excuses &= {("dead", HOOK)}
    excuse(world)


def firing(world: World) -> list[Notification]:
    """The alerts that have not resolved. A released relay drops its own when it ends."""
    since, latest = world.relay_since if world.options.released else 0, {}
    for notification in world.pager.notifications:
        if notification.received_at >= since and notification.kind != "dead":
            latest[notification.kind, notification.destination, notification.cause] = notification
    return [notification for notification in latest.values() if notification.state == "firing"]


def false_alarms(world: World) -> Iterator[str]:
    """Judges each notification once."""
    new = world.pager.notifications[world.notifications_judged :]
    world.notifications_judged += len(new)
    for notification in new:
        if notification.state != "resolved" and about(notification) not in world.excuses:
            yield f"the ledger has no cause for: {notification}"


def missing_outages(world: World) -> Iterator[str]:
    subjects = set(map(about, firing(world)))
    for name in ROUTES:
        subject = total_outage(world, name)
        if world.daemon.is_up() and world.is_out(name) and subject not in subjects:
            yield f"{subject} is not firing, and {name} accepts no message"
    if world.flows(HOOK) and not world.receiver.rejects_with:
        texts = " ".join(n.text for n in world.pager.notifications if n.state == "firing")
        for entry in world.ledger.rejected():
            if named(world, HELD) not in subjects:
                yield f"no alert is firing for the held message {entry}"
            elif str(entry.message.id) not in texts:
                yield f"no alert names the held message {entry}"


def missing_losses(world: World) -> Iterator[str]:
    recent = {about(n) for n in world.pager.notifications if n.received_at >= world.relay_since}
    died = [e for e in world.ledger.ended(HOOK, "dead") if e.rejected_at > world.relay_since]
    if died and ("dead", HOOK) not in recent:
        yield f"no alert reports the death of {died[0]}"
    if world.daemon.is_up() and must_be_reported(world):
        is_evident = world.broker.evident_loss_at > world.relay_since
        is_known = is_evident or world.plan.scheduled_reconcile
        if is_known and ("losses", LOG) not in map(about, firing(world)):
            yield f"no alert reports the {len(must_be_reported(world))} lost messages"


def alerts(world: World) -> Iterator[str]:
    yield from missing_outages(world)
    yield from missing_losses(world)
    for notification in firing(world):
        if about(notification) not in causes(world):
            yield f"its cause has ended, and it has not resolved: {notification}"

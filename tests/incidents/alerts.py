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
REJECTED = "rejected"
LAG_AFTER = 300


def about(notification: Notification) -> Subject:
    cause = notification.cause if notification.kind == "outage" else None
    return cause or notification.kind, notification.destination


def named(world: World, cause: str) -> Subject:
    """A released relay has one `outage` for all causes."""
    return "outage" if world.options.released else cause, HOOK


def held(world: World, topic: str) -> Subject:
    return named(world, f"held:{topic}")


def any_outage(world: World) -> set[Subject]:
    return {("outage", HOOK), named(world, REJECTED), *(held(world, t) for t in ROUTES[HOOK])}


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
    if not world.receiver.is_flaky:
        found |= {held(world, entry.message.topic) for entry in ledger.rejected()}
    # A single run has seen no message pass, so it takes several bad ones for an outage.
    if world.plan.once and len(ledger.rejected()) > FEW:
        found.add(named(world, REJECTED))
    if world.receiver.throttles:
        found |= any_outage(world)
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
    bad = [entry for entry in world.ledger.waiting(HOOK) if entry.answer != OK]
    world.excuses |= {held(world, entry.message.topic) for entry in bad}
    if world.receiver.rejects_with:
        world.excuses |= {held(world, topic) for topic in ROUTES[HOOK]}
    # A held message can use its last attempt before the relay applies its discard or edit.
    edited = [entry for entry in world.ledger.at(HOOK) if entry.edited_after is not None]
    if any(map(world.ledger.has_run_out, world.ledger.ended(HOOK, "discarded") + edited)):
        world.excuses.add(("dead", HOOK))
    # Until another message passes, several bad ones look like a receiver that rejects everything.
    if len(bad) > FEW:
        world.excuses.add(named(world, REJECTED))


def begin_round(world: World) -> None:
    # A summary of dead messages can follow a minute after them.
    world.excuses &= {("dead", HOOK)}
    excuse(world)


def firing(world: World) -> list[Notification]:
    """The alerts that have not resolved."""
    notifications = world.pager.notifications
    if world.options.released:
        # It drops its alerts when it ends, and `dead` is only an event.
        since = world.relay_since
        notifications = [n for n in notifications if n.received_at >= since and n.kind != "dead"]
    latest = {(n.kind, n.destination, n.cause): n for n in notifications}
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
    if world.daemon.is_up() and world.receiver.throttles and not subjects & any_outage(world):
        yield f"no outage is firing, and {HOOK} throttles every message"
    rejects_all = world.receiver.rejects_with and len(world.ledger.rejected()) > FEW
    if world.daemon.is_up() and rejects_all and not subjects & any_outage(world):
        yield f"no outage is firing, and {HOOK} rejects every message"
    if world.flows(HOOK) and not world.receiver.rejects_with:
        texts = " ".join(n.text for n in world.pager.notifications if n.state == "firing")
        rejected = world.ledger.rejected()
        # A relay that has seen no message pass takes several bad ones for an outage.
        if len(rejected) > FEW and named(world, REJECTED) in subjects:
            return
        for entry in rejected:
            if held(world, entry.message.topic) not in subjects:
                yield f"no alert is firing for the held message {entry}"
            elif str(entry.message.id) not in texts:
                yield f"no alert names the held message {entry}"


def missing_losses(world: World) -> Iterator[str]:
    recent = {about(n) for n in world.pager.notifications if n.received_at >= world.relay_since}
    recent |= set(map(about, firing(world)))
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
    is_released_run = world.options.released and world.plan.once
    for notification in [] if is_released_run else firing(world):
        # If the relay that saw a broker's loss has ended, the alert resolves only after an hour.
        # What fired while the store was down may not be saved, and then only its relay resolves it.
        is_unsaved = world.pager.notifications.index(notification) in world.during_store_outage
        needs_its_relay = notification.cause == "broker" or is_unsaved
        is_orphan = needs_its_relay and notification.received_at < world.relay_since
        # A window that is pruned before the relay sees its repair stays undecided.
        is_undecided = notification.cause == "broker" and bool(absent(world))
        if about(notification) not in causes(world) and not is_orphan and not is_undecided:
            yield f"its cause has ended, and it has not resolved: {notification}"

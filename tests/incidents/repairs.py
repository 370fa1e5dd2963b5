"""Ends incidents, with the commands that the runbooks give."""

import json
from collections.abc import Callable
from random import Random

import reconciliation
from ledger import OK, Entry
from plan import HOOK, LOG, ROUTES
from quiet import settle
from support import Wrong, wait
from world import World

MEND = [{"op": "replace", "path": "/payload/answer", "value": OK}]


def ids(entries: list[Entry]) -> list[str]:
    return [str(entry.message.id) for entry in entries]


def restart_relay(world: World, random: Random) -> None:
    if not world.has_relay:
        world.note("repair: the relay starts")
        world.start_relay()


def restore_receiver(world: World, random: Random) -> None:
    if not world.receiver.is_up():
        world.note("repair: the receiver starts")
        world.receiver.start()
    if world.receiver.throttles:
        world.note("repair: the receiver stops throttling, and dead retry")
        world.receiver.throttles = False
        for entry in world.ledger.waiting(HOOK):
            entry.resent = True
        world.outbox.run("dead", "retry", "-d", HOOK)
    if world.receiver.rejects_with:
        world.note("repair: the deploy is rolled back")
        world.receiver.rejects_with = None


def restart_broker(world: World, random: Random) -> None:
    if not world.is_reachable(LOG):
        world.note("repair: the broker starts")
        world.broker.process.start()


def repair_on_dashboard(world: World, action: str, id: str) -> None:
    request = {"action": action, "destination": HOOK, "message": id, "confirmed": True}
    job = world.api("repairs", request | ({"patch": MEND} if action == "edit" else {}))

    def has_ended() -> bool:
        job.update(world.api(f"jobs/{job['id']}"))
        return job["state"] not in ("planning", "running")

    wait(f"the dashboard's {action} of {id}", has_ended, world.options.patience)
    if job["state"] != "succeeded":
        raise Wrong(f"the dashboard's {action} of {id} has not succeeded: {job}")


def repair_bad_messages(world: World, random: Random) -> None:
    """Edits or discards each one. It makes no difference whether it is dead or held."""
    if not world.flows(HOOK) or world.receiver.rejects_with:
        return
    settle(world)
    bad = [e for e in world.ledger.at(HOOK) if e.answer != OK and e.end in (None, "dead")]
    random.shuffle(bad)
    split = random.randint(0, len(bad))
    for action, entries in (("edit", bad[:split]), ("discard", bad[split:])):
        if not entries:
            continue
        world.note(f"repair: dead {action} of {[entry.end or 'held' for entry in entries]}")
        for entry in entries:
            if action == "edit":
                entry.edit()
            else:
                entry.end = "discarded"
        if world.daemon.is_up() and random.random() < 0.4:
            for id in ids(entries):
                repair_on_dashboard(world, action, id)
        else:
            patch = ["--patch", json.dumps(MEND)] if action == "edit" else []
            world.outbox.run("dead", action, "-d", HOOK, *ids(entries), *patch, "--yes")
    settle(world)


def resend_dead_messages(world: World, random: Random) -> None:
    """The good messages that a bad deploy has killed. A relay need not be running."""
    if world.receiver.rejects_with:
        return
    settle(world)
    if dead := [entry for entry in world.ledger.ended(HOOK, "dead") if entry.answer == OK]:
        world.note(f"repair: dead resend of {len(dead)}")
        for entry in dead:
            entry.resend()
        world.outbox.run("dead", "resend", "-d", HOOK, *ids(dead), "--yes")


def resend_losses(world: World, random: Random) -> None:
    if not world.flows(LOG):
        return
    settle(world)
    if not (gone := reconciliation.absent(world)):
        return
    lost = reconciliation.must_be_reported(world)
    world.note(f"repair: reconcile --resend, with {len(lost)} lost and {len(gone - lost)} pruned")
    # A released binary has no other way to resend what it cannot decide.
    undecided = "--never-pruned" if world.options.released else "--undecided"
    command = reconciliation.command(LOG, "--resend", undecided, "--yes")
    result = world.outbox.run(*command)
    resent = result.json["resent"] or 0
    if not len(lost) <= resent <= len(gone):
        raise Wrong(f"`reconcile --resend` resends {resent}, and the ledger has {len(lost)} lost")

    def have_arrived() -> bool:
        if world.plan.once:
            world.run_once()
        world.broker.read()
        return len(gone - reconciliation.absent(world)) >= resent

    # The ledger knows how many of the pruned messages are resent, but not which.
    wait(f"{resent} resent messages", have_arrived, world.options.patience)
    if still_lost := reconciliation.must_be_reported(world):
        raise Wrong(f"{len(still_lost)} messages are still lost after `reconcile --resend`")


def discard_scheduled_messages(world: World, random: Random) -> None:
    settle(world)
    for name in ROUTES:
        if scheduled := world.ledger.scheduled(name):
            world.note(f"repair: dead discard of {len(scheduled)} scheduled for {name}")
            for entry in scheduled:
                entry.end = "discarded"
            world.outbox.run("dead", "discard", "-d", name, *ids(scheduled), "--yes")


# In this order, they repair everything but the scheduled messages.
REPAIRS: list[Callable[[World, Random], None]] = [
    restart_relay,
    restore_receiver,
    restart_broker,
    repair_bad_messages,
    resend_dead_messages,
    resend_losses,
]

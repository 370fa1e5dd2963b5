"""Compares `outbox reconcile` with what the broker and the receiver really have."""

from collections.abc import Iterator
from typing import Any

from figures import equal
from ledger import Entry
from plan import HOOK, LOG
from world import UNREACHABLE, World

SINCE = 3600


def in_range(world: World, destination: str) -> list[Entry]:
    return [entry for entry in world.ledger.at(destination) if entry.message.age < SINCE]


def compared(world: World, destination: str) -> list[Entry]:
    """Those that must be compared. A message that is kept beyond the retention need not be."""
    entries = in_range(world, destination)
    return [entry for entry in entries if entry.message.enqueued[0] > world.prunable_before]


def sent(entries: list[Entry]) -> set[int]:
    return {entry.message.number for entry in entries if entry.end == "sent"}


def absent(world: World) -> set[int]:
    """The numbers of retained messages that count as sent, and that the broker does not have."""
    return sent(in_range(world, LOG)) - world.broker.present()


def must_be_reported(world: World) -> set[int]:
    """Pruning is no evidence about a message that the broker's retention has not reached."""
    return sent(compared(world, LOG)) - world.broker.present() - world.broker.pruned


def command(destination: str, *arguments: str) -> list[str]:
    return ["reconcile", "-d", destination, "--since", f"{SINCE}s", *arguments]


def between(name: str, reported: int, least: int, most: int) -> Iterator[str]:
    if not least <= reported <= most:
        yield from equal(name, reported, least if least == most else f"{least} to {most}")


def outbox_counts(world: World, destination: str, counts: Any) -> Iterator[str]:
    least, most = set(compared(world, destination)), set(in_range(world, destination))
    waiting = set(world.ledger.waiting(destination))
    groups = {"committed": most, "waiting": waiting}
    for end in ("sent", "dead", "expired", "discarded"):
        groups[end] = set(world.ledger.ended(destination, end))
    for name, group in groups.items():
        yield from between(name, counts[name], len(group & least), len(group & most))


def with_broker(world: World) -> Iterator[str]:
    if not world.is_reachable(LOG):
        world.outbox.run(*command(LOG), codes=(UNREACHABLE,))
        return
    world.broker.read()
    result = world.outbox.run(*command(LOG), codes=(0, 1))
    [found] = result.json["ledgers"]
    yield from outbox_counts(world, LOG, result.json["outbox"])
    gone, lost = absent(world), must_be_reported(world)
    present = world.broker.present()
    # The first copy of a message that waits to be resent has arrived too.
    most = {entry.message.number for entry in in_range(world, LOG)} & present
    least = sent(compared(world, LOG)) & present
    yield from between("arrived", found["arrived"], len(least), len(most))
    yield from equal("unexpected", found["unexpected"], 0)
    reported = found["missing"] + (0 if world.options.released else found["undecided"])
    truth = f"the ledger has {len(lost)} lost and {len(gone - lost)} pruned"
    if not len(lost) <= reported <= len(gone):
        yield f"{reported} are missing or undecided, and {truth}"
    if found["missing"] > len(gone & world.broker.lost):
        yield f"{found['missing']} are missing, and {truth}"
    if not world.broker.has_pruned:
        yield from between("missing, without any pruning,", found["missing"], len(lost), len(gone))
    verdict = result.json["verdict"]
    allowed = {"failed"} if found["missing"] else {"unknown"} if lost or reported else {"ok"}
    if world.options.released and gone:
        allowed.add("unknown")
    if verdict not in allowed:
        yield f"the verdict is {verdict}, and {truth}"
    if result.code != (verdict != "ok"):
        yield f"exits with {result.code} for the verdict {verdict}"


def with_receiver(world: World) -> Iterator[str]:
    """The receiver exports the ids that it has accepted."""
    ids = [f"{entry.message.id}\n" for entry in in_range(world, HOOK) if entry.end == "sent"]
    if not ids:
        return
    result = world.outbox.run(*command(HOOK, "--ids", "-"), stdin="".join(ids), codes=(0, 1))
    [found] = result.json["ledgers"]
    yield from outbox_counts(world, HOOK, result.json["outbox"])
    yield from between("arrived", found["arrived"], len(sent(compared(world, HOOK))), len(ids))
    for finding in ("missing", "unexpected"):
        yield from equal(finding, found[finding], 0)
    yield from equal("the exit status", result.code, int(result.json["outbox"]["dead"] > 0))

"""Compares `outbox reconcile` with what the broker and the receiver really have."""

from collections.abc import Iterator
from typing import Any

from figures import dead, equal
from ledger import Entry
from plan import HOOK, LOG
from world import UNREACHABLE, World

SINCE = 3600


def in_range(world: World, destination: str) -> list[Entry]:
    return [entry for entry in world.ledger.at(destination) if entry.message.age < SINCE]


def absent(world: World) -> set[int]:
    """The numbers of retained messages that count as sent, and that the broker does not have."""
    sent = {entry.message.number for entry in in_range(world, LOG) if entry.end == "sent"}
    return sent - world.broker.present()


def must_be_reported(world: World) -> set[int]:
    """Pruning is no evidence about a message that the broker's retention has not reached."""
    return absent(world) - world.broker.pruned


def command(destination: str, *arguments: str) -> list[str]:
    return ["reconcile", "-d", destination, "--since", f"{SINCE}s", *arguments]


def outbox_counts(world: World, destination: str, counts: Any) -> Iterator[str]:
    entries = in_range(world, destination)
    yield from equal("committed", counts["committed"], len(entries))
    yield from equal("waiting", counts["waiting"], len(world.ledger.waiting(destination)))
    yield from dead(world, "dead", counts["dead"], destination)
    for end in ("sent", "expired", "discarded"):
        yield from equal(end, counts[end], sum(entry.end == end for entry in entries))


def with_broker(world: World) -> Iterator[str]:
    if not world.is_reachable(LOG):
        world.outbox.run(*command(LOG), codes=(UNREACHABLE,))
        return
    world.broker.read()
    result = world.outbox.run(*command(LOG), codes=(0, 1))
    [found] = result.json["ledgers"]
    yield from outbox_counts(world, LOG, result.json["outbox"])
    gone, lost = absent(world), must_be_reported(world)
    sent = sum(entry.end == "sent" for entry in in_range(world, LOG))
    # The first copy of a message that waits to be resent has arrived too.
    resent = sum(entry.resent for entry in world.ledger.waiting(LOG))
    if not 0 <= found["arrived"] - (sent - len(gone)) <= resent:
        yield from equal("arrived", found["arrived"], sent - len(gone))
    yield from equal("unexpected", found["unexpected"], 0)
    reported = found["missing"] + (0 if world.options.released else found["undecided"])
    truth = f"the ledger has {len(lost)} lost and {len(gone - lost)} pruned"
    if not len(lost) <= reported <= len(gone):
        yield f"{reported} are missing or undecided, and {truth}"
    if found["missing"] > len(gone & world.broker.lost):
        yield f"{found['missing']} are missing, and {truth}"
    if not world.broker.has_pruned:
        yield from equal("missing, at a broker that never pruned,", found["missing"], len(lost))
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
    yield from equal("arrived", found["arrived"], len(ids))
    for finding in ("missing", "unexpected"):
        yield from equal(finding, found[finding], 0)
    yield from equal("the exit status", result.code, int(result.json["outbox"]["dead"] > 0))

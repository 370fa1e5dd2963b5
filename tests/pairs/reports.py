"""Compares `outbox status` and `outbox reconcile` with the ledger, store by store."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from deployment import SHARED
from ledger import Fate, Message
from support import Wrong
from world import World

# The pause between two runs of a command that is repeated until it agrees.
INTERVAL = 1.0


@dataclass
class Stuck:
    """The messages that cannot be applied now, by their place."""

    letters: list[Message] = field(default_factory=list)
    queued: list[Message] = field(default_factory=list)
    unsent: list[Message] = field(default_factory=list)
    timers: list[Message] = field(default_factory=list)

    def remove(self, message: Message) -> bool:
        for place in (self.letters, self.queued, self.unsent, self.timers):
            if message in place:
                place.remove(message)
                return True
        return False


def shared_inbox(world: World) -> list[str]:
    """Commands find the inbox of an `inbox:` destination by themselves."""
    is_needed = world.deployment.is_shared and world.deployment.has_broker
    return ["--inbox", world.inboxes[SHARED].url] if is_needed else []


def by_store(world: World, output: Any) -> dict[str, Any]:
    if not world.plan.is_many:
        return {"a": output}
    results = {store["store"]: store["result"] for store in output["stores"]}
    if results.keys() != world.stores.keys() or not all(results.values()):
        raise Wrong(f"a command has no result for some stores: {str(output)[:600]}")
    return results


def count(messages: list[Message], store: str) -> int:
    return sum(message.store == store for message in messages)


def compare(title: str, reported: Any, **expected: object) -> Iterator[str]:
    for name, value in expected.items():
        if reported.get(name) != value:
            yield f"{title} reports {name} = {reported.get(name)}, and the ledger has {value}"


def statuses(world: World) -> dict[str, Any]:
    return by_store(world, world.outbox.run("status", codes=(0, 1)).json)


def backlog(world: World, unsent: list[Message], status: Any = None) -> Iterator[str]:
    for store, result in (status or statuses(world)).items():
        [destination] = result["destinations"]
        yield from compare(f"status: store {store}", destination, waiting=count(unsent, store))


def unread(world: World) -> Iterator[str]:
    """Records that a consumer has not acknowledged to the broker."""
    deployment = world.deployment
    for group in {deployment.consumer_name(inbox) for inbox in world.inboxes}:
        if deployment.has_broker:
            result = world.outbox.run("group", "describe", group, "--broker", deployment.broker)
            if lag := sum(offset["lag"] for offset in result.json["offsets"]):
                yield f"group {group} has not acknowledged {lag} records"


def status_errors(world: World, stuck: Stuck) -> Iterator[str]:
    status = statuses(world)
    yield from backlog(world, stuck.unsent, status)
    # Behind a broker, nothing in the configuration names a shared inbox.
    for store, result in status.items() if not shared_inbox(world) else ():
        # An inbox that was not read has no failures, which could agree with the ledger.
        yield from compare(f"status: store {store}", result, inbox_errors=[])
        failures = result["consumer_failures"]
        totals = {name: sum(f[name] for f in failures) for name in ("dead_letters", "deferred")}
        # These figures describe a consumer, which can serve all stores.
        served = world.stores if world.deployment.is_shared else [store]
        letters = sum(count(stuck.letters, name) for name in served)
        letters += world.inboxes[SHARED if world.deployment.is_shared else store].repeated_letters()
        queued = sum(count(stuck.queued, name) for name in served)
        yield from compare(f"status: store {store}", totals, dead_letters=letters, deferred=queued)


def reconciliations(world: World) -> dict[str, tuple[int, Any]]:
    """Each store's exit status and report."""
    command = ["reconcile", "--since", "1h", "--late", "1ms", "--never-pruned"]
    own = ["--inbox", "own"] * (world.deployment.has_broker and not world.deployment.is_shared)
    result = world.outbox.run(*command, *own, *shared_inbox(world), codes=(0, 1))
    reports = by_store(world, result.json)
    stores = result.json["stores"] if world.plan.is_many else []
    codes = {store["store"]: store["exit_code"] for store in stores} or {"a": result.code}
    if result.code != max(codes.values()):
        raise Wrong(f"reconcile: exits with {result.code}, and its stores have {codes}")
    return {name: (codes[name], report) for name, report in reports.items()}


def reconcile_errors(world: World, stuck: Stuck, lost: list[Message]) -> Iterator[str]:
    for store, (code, report) in reconciliations(world).items():
        title = f"reconcile: store {store}"
        committed = [m for m in world.ledger.committed(store) if m not in stuck.timers]
        erased, waiting = sum(m.is_erased for m in committed), count(stuck.unsent, store)
        sent = len(committed) - erased - waiting
        counts = {"committed": len(committed), "discarded": erased, "waiting": waiting}
        yield from compare(title, report["outbox"], **counts, sent=sent)
        [inbox] = report["ledgers"]
        dead, queued, missing = (count(m, store) for m in (stuck.letters, stuck.queued, lost))
        findings = {"dead": dead, "under_way": queued, "missing": missing, "unexpected": 0}
        # An inbox keeps the id of a message that was applied and then erased.
        applied = sum(m.fate is Fate.ARRIVES for m in committed) - waiting - dead - queued
        yield from compare(title, inbox, **findings, arrived=applied - missing)
        has_failed = bool(dead or missing)
        outcome = {"verdict": report["verdict"], "exit": code}
        yield from compare(
            title, outcome, verdict="failed" if has_failed else "ok", exit=has_failed
        )


def check(world: World, stuck: Stuck | None = None) -> None:
    """No relay runs and no message moves, so the first response must be right."""
    stuck = stuck or Stuck()
    world.wrong += status_errors(world, stuck)
    world.wrong += reconcile_errors(world, stuck, [])


def check_a_loss(world: World) -> None:
    """An inbox loses one id. Reconciliation must blame that message's store, and no other."""
    lost = world.random.choice([m for m in world.ledger.expected() if not m.is_erased])
    inbox = world.inboxes[world.deployment.inbox_of(lost.store)]
    [(id,)] = inbox.sql("select id from effect where label = %s", lost.label)
    inbox.sql("delete from outbox.inbox where message_id = %s", inbox.id_parameter(id))
    world.note(f"delete {lost} from its inbox")
    # The store records send times to within 10 s, and until then the message is under way.
    world.until(lambda: reconcile_errors(world, Stuck(), [lost]), INTERVAL)

"""What can go wrong. An incident lasts until a repair ends it, so incidents overlap.

An incident that stops a process first waits for the relay to settle. A message that is acknowledged
and not settled may be sent again, so the ledger could not say whether it waits.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from alerts import excuse
from ledger import FAR, TOO_LARGE
from plan import HOOK, LOG, ROUTES
from quiet import settle
from stores import REJECTIONS
from support import Wrong, pause, wait
from world import World

# More than a key gets delivery records for, and more than `status` counts exactly.
FOLLOWERS, SURGE = 1_030, 10_500
# Longer than an outage may last without an alert.
FLAKY_SECONDS = 8
# MySQL's procedure takes a millisecond for each message, and a message with an age does not use it.
AS_ROWS = 0.001


@dataclass(frozen=True)
class Incident:
    apply: Callable[[World, Random], None]
    weight: float
    is_possible: Callable[[World], object]


INCIDENTS: list[Incident] = []
Action = Callable[[World, Random], None]


def incident(
    weight: float, when: Callable[[World], object] = lambda _: True
) -> Callable[[Action], Action]:
    def register(apply: Action) -> Action:
        INCIDENTS.append(Incident(apply, weight, when))
        return apply

    return register


def receiver_works(world: World) -> bool:
    return world.is_reachable(HOOK) and not world.receiver.rejects_with


def has_long_queue(world: World) -> bool:
    return len(world.ledger.waiting(HOOK)) >= FOLLOWERS


def traffic(world: World, random: Random) -> None:
    """Good messages. Their keys are new, so that only their own incidents can block them."""
    keys = [None, world.new_key() + "a", world.new_key() + "b", world.new_key() + "c"]
    messages = [world.message("orders", key) for key in keys + random.choices(keys, k=2)]
    world.enqueue(messages + [world.message("audit") for _ in range(random.randint(0, 3))])


def enqueue_bad(world: World, topic: str, answer: int, followers: int, age: float = 0) -> None:
    key = world.new_key()
    bad = world.message(topic, key, answer=answer, age=age)
    world.enqueue([bad, *(world.message(topic, key, age=age) for _ in range(followers))])
    world.note(f"  {bad.id} on {topic} gets {answer}, and has {followers} followers")


@incident(3)
def bad_message(world: World, random: Random) -> None:
    enqueue_bad(world, "orders", random.choice([400, TOO_LARGE, 422, 500]), random.randint(0, 3))


@incident(1, when=lambda world: world.is_healthy() and not world.plan.once)
def bad_message_among_good_ones(world: World, random: Random) -> None:
    """Each good message is evidence against it, so it dies even without a bound on holding."""
    settle(world)
    bad = world.message("orders", world.new_key(), answer=random.choice([400, 500]))
    world.enqueue([bad, world.message("orders", bad.key)])

    def is_dead() -> bool:
        world.enqueue([world.message("orders")])
        pause(1)
        world.refresh()
        excuse(world)
        return world.ledger.entries[HOOK][bad.number].end == "dead"

    wait(f"the death of {bad.id}", is_dead, world.options.patience)


@incident(4)
def bad_message_on_a_quiet_topic(world: World, random: Random) -> None:
    enqueue_bad(world, "refunds", random.choice([400, 422, 500]), random.randint(0, 3))


@incident(0.6, when=lambda world: receiver_works(world) and not has_long_queue(world))
def bad_message_with_many_followers(world: World, random: Random) -> None:
    enqueue_bad(world, "refunds", random.choice([TOO_LARGE, 500]), FOLLOWERS, AS_ROWS)


@incident(2, when=receiver_works)
def receiver_outage(world: World, random: Random) -> None:
    settle(world)
    world.receiver.stop()


@incident(1, when=lambda world: receiver_works(world) and not world.options.released)
def receiver_asks_for_an_hour(world: World, random: Random) -> None:
    """Only "Retry now" ends this pause within a seed."""
    settle(world)
    world.receiver.throttles = True


# With a bound on holding, the followers of a long queue would die one by one for an hour.
@incident(2, when=lambda world: receiver_works(world) and not has_long_queue(world))
def bad_deploy(world: World, random: Random) -> None:
    settle(world)
    world.receiver.rejects_with = random.choice([400, 500, 503])
    world.enqueue([world.message(topic) for topic in ROUTES[HOOK] * 2])


@incident(1, when=lambda world: world.is_healthy() and not world.plan.once)
def flaky_receiver(world: World, random: Random) -> None:
    """Three messages in ten fail once. The receiver keeps up, so nobody may be paged."""
    settle(world)
    world.receiver.is_flaky = True
    for _ in range(FLAKY_SECONDS):
        world.enqueue([world.message("orders") for _ in range(8)])
        pause(1)
    settle(world)
    world.receiver.is_flaky = False


@incident(1.5, when=lambda world: world.is_reachable(LOG))
def broker_outage(world: World, random: Random) -> None:
    settle(world)
    world.broker.process.kill()


@incident(0.7, when=lambda world: world.daemon.is_up())
def store_outage(world: World, random: Random) -> None:
    settle(world)
    kinds = ("outage", "store", "stopped")
    world.excuses |= {(kind, name) for kind in kinds for name in (None, *ROUTES)}
    seen = len(world.pager.notifications)

    def is_reported() -> bool:
        new = world.pager.notifications[seen:]
        return any(n.kind == "outage" and n.state == "firing" and "store" in n.text for n in new)

    with world.store.unavailable():
        wait("an alert about the store's outage", is_reported, world.options.patience)
    world.during_store_outage |= set(range(seen, len(world.pager.notifications)))


@incident(1.5, when=lambda world: world.has_relay)
def relay_crash(world: World, random: Random) -> None:
    """The relay is killed in the middle of its work, and the next one starts at once."""
    requests = world.receiver.requests
    traffic(world, random)
    process = world.doomed_run if world.plan.once else world.daemon
    if world.plan.once:
        process.start()
    if world.is_reachable(HOOK):
        is_busy = lambda: world.receiver.requests > requests or process.has_exited()  # noqa: E731
        wait("a request", is_busy, world.options.patience)
    process.kill()
    world.relay_since = time.time()
    world.start_relay()


@incident(1.5, when=lambda world: world.has_relay)
def relay_stays_down(world: World, random: Random) -> None:
    while True:
        settle(world)
        passed = dict(world.ledger.passed_at)
        world.daemon.kill()
        world.refresh()
        # A held message can die at any time, and release its followers.
        if not any(world.unfinished()) and passed == world.ledger.passed_at:
            break
        world.start_relay()
    world.has_relay = False


@incident(0.5, when=lambda world: not world.has_relay and len(world.ledger.messages) < SURGE)
def surge_across_a_jump(world: World, random: Random) -> None:
    world.enqueue([world.message("audit", age=AS_ROWS) for _ in range(100)])
    world.store.jump()
    world.enqueue([world.message("audit", age=AS_ROWS) for _ in range(SURGE)])


@incident(2.5)
def delayed_messages(world: World, random: Random) -> None:
    for delay in random.choice([[3.0], [FAR], [3.0, FAR]]):
        due = time.time() + delay
        world.enqueue([world.message("orders", deliver_after=due) for _ in range(2)])
        world.note(f"  two are due in {delay:.0f} s")


@incident(0.7, when=World.is_healthy)
def expired_message(world: World, random: Random) -> None:
    message = world.message("orders", expires_at=time.time() - 10)
    for entry in world.ledger.of(message):
        entry.end = "expired"
    world.enqueue([message])
    traffic(world, random)
    settle(world)


@incident(2)
def resend_of_sent_messages(world: World, random: Random) -> None:
    settle(world)
    name = random.choice(list(ROUTES))
    sent = [e for e in world.ledger.ended(name, "sent") if not e.message.key and e.message.age < 1]
    if chosen := sent[-3:]:
        for entry in chosen:
            entry.resend()
        world.outbox.run("resend", "-d", name, *(str(entry.message.id) for entry in chosen))
        world.note(f"  {len(chosen)} to {name}")


@incident(1, when=lambda world: world.plan.once and world.is_healthy())
def run_ends_during_a_slow_resend(world: World, random: Random) -> None:
    messages = [world.message("audit") for _ in range(8)]
    world.enqueue(messages)
    settle(world)
    for message in messages:
        world.ledger.entries[LOG][message.number].resend()
    world.outbox.run("resend", "-d", LOG, "--rate", "1", *(str(m.id) for m in messages))
    world.run_once(deadline=4)


@incident(1.5, when=lambda world: world.flows(LOG))
def broker_retention(world: World, random: Random) -> None:
    settle(world)
    for partition in random.sample(world.broker.partitions, random.randint(2, 4)):
        world.broker.prune(partition)
        world.note(f"  {partition.topic}/{partition.index} before offset {partition.end}")


@incident(2.5, when=lambda world: world.flows(LOG))
def broker_restored_from_a_backup(world: World, random: Random) -> None:
    settle(world)
    world.broker.back_up()
    traffic(world, random)
    settle(world)
    world.excuses |= {("outage", LOG), ("losses", LOG)}
    world.broker.restore()


@incident(1.5, when=World.is_healthy)
def store_retention(world: World, random: Random) -> None:
    """A run with a short retention must delete what is sent, whatever else is blocked."""
    settle(world)
    ledger, began = world.ledger, time.time()
    done = [m for m in ledger.messages if all(e.end == "sent" for e in ledger.of(m))]
    if world.daemon.is_up():
        world.daemon.stop()
    # PostgreSQL empties only partitions that the sequence has left.
    world.store.jump()
    traffic(world, random)
    pause(max(0, began + 1 - time.time()))

    def is_pruned() -> bool:
        world.prunable_before = time.time() + world.options.patience
        world.run_once("--retention", "1s")
        world.prunable_before = time.time()
        return not any(message.retained for message in done)

    wait(f"the retention to delete {len(done)} sent messages", is_pruned, world.options.patience)
    world.start_relay()


@incident(2, when=lambda world: world.plan.protected)
def clean_up_job(world: World, random: Random) -> None:
    """Its statement includes a message that is unsent at a destination, so it must be rejected."""
    world.enqueue([world.message("audit", deliver_after=time.time() + FAR)])
    settle(world)
    entries = [entry for name in ROUTES for entry in world.ledger.at(name)]
    victim = random.choice([entry for entry in entries if entry.end in (None, "dead")])
    statements = ["delete from outbox.message where id = %s"] * 2 + ["delete from outbox.message"]
    # MySQL has no trigger for TRUNCATE, and SQLite has no TRUNCATE.
    statements += ["truncate outbox.message"] * (world.plan.store == "postgres")
    statement = random.choice(statements)
    before = world.store.retained()
    try:
        world.store.sql(
            statement, *[world.store.id_parameter(victim.message)] * statement.count("%s")
        )
    except REJECTIONS as error:
        world.note(f"  {statement}: {str(error).splitlines()[0]}")
        if "Hint" not in str(error) and "HINT" not in str(error):
            raise Wrong(f"`{statement}` fails without a hint: {error}") from error
    if victim.message.id in before - world.store.retained():
        raise Wrong(f"`{statement}` has deleted the unsent {victim}")

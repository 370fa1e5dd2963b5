"""Consumers as teams run them: slow, in several processes, and deployed every day.

`OUTBOX_TEST_SEED` chooses the traffic and the order of the episodes. An episode holds handlers in a
call to a service and counts what else runs, so no check depends on the machine's speed.
"""

from pathlib import Path

from brokers import Inbox
from fleet import KINDS, Fleet
from matrix import SEED
from releases import released_driver
from scenario import ON_BROKERS, Broker, Db, Service, Start, end_lines, on


def scale_up_and_down(fleet: Fleet, service: Service) -> None:
    """A burst occupies every worker, also those of a process that starts later."""

    def until_busy() -> None:
        # A broker chooses the processes that get messages.
        enough = all if isinstance(fleet.broker, Inbox) else any
        fleet.until(
            lambda: enough(len(service.callers(m.process)) >= m.workers for m in fleet.members),
            "no worker is idle during a burst",
        )

    fleet.send((f"burst-{n}" for n in range(32)), service.record)
    until_busy()
    [kind] = set(KINDS) - {one.kind for one in fleet.members}
    fleet.start(kind)
    until_busy()

    leaving = fleet.caller(service)
    abandoned = service.callers(leaving.process)
    fleet.stop(leaving)
    assert abandoned <= set(leaving.process.lines("cancelled"))
    assert len(end_lines(fleet.db, leaving.process)) == 1


def hot_key(fleet: Fleet, service: Service) -> None:
    """Other keys pass a key with a backlog."""
    backlog = 80
    fleet.send(["hot"] * backlog, service.record)
    fleet.caller(service)
    fleet.send_traffic()
    fleet.until_applied(but=backlog)


def rolling_deploy(fleet: Fleet, _service: Service) -> None:
    """The producer is deployed first, and sends an event type that no process knows yet."""
    fleet.types.append("order.refunded")
    fleet.send_traffic()
    postponed = "select count(due_at) from outbox.inbox_deferred where attempts = 0"
    fleet.until(lambda: fleet.db.value(postponed), "an old process has postponed the new type")
    for old in list(fleet.members):
        fleet.until_ready(fleet.start(old.kind))
        fleet.send_traffic()
        fleet.stop(old)


def kill(fleet: Fleet, service: Service) -> None:
    """A process is killed in a handler, and returns under its name or a new one."""
    fleet.send(["interrupted"] * 3, service.record)
    victim = fleet.caller(service)
    fleet.send_traffic()
    fleet.kill(victim)
    fleet.start(victim.kind, instance=fleet.chance.choice([victim.instance, None]))


EPISODES = [scale_up_and_down, hot_key, rolling_deploy, kill, kill]


def play(fleet: Fleet, directory: Path) -> None:
    fleet.start(fleet.chance.choice(["single", "batch"]))
    fleet.start("closing")
    for episode in fleet.chance.sample(EPISODES, len(EPISODES)):
        print(f"episode {episode.__name__}")
        for member in fleet.members:
            fleet.until_ready(member)
        service = Service(directory)
        episode(fleet, service)
        service.respond()
        fleet.until_applied()
    fleet.check_ledger()
    # Only a message's own failure has used an attempt.
    retried = fleet.db.execute("select n, attempt from effect where attempt > 1").fetchall()
    assert dict(retried) == dict.fromkeys(fleet.failing, 2)


@on(brokers=["inbox"])
def test_fleet_without_a_broker_keeps_the_rules(
    db: Db, broker: Broker, consume: Start, tmp_path: Path
) -> None:
    play(Fleet(db, broker, consume, SEED), tmp_path)


@on(brokers=ON_BROKERS)
def test_fleet_with_a_broker_keeps_the_rules(
    db: Db, broker: Broker, consume: Start, tmp_path: Path
) -> None:
    play(Fleet(db, broker, consume, SEED), tmp_path)


# Kafka clients of different languages may have no assignment strategy in common.
@on(brokers=["inbox", "rabbitmq"])
def test_upgrade_from_1_1_0_and_its_rollback_keep_the_ledger(
    db: Db, broker: Broker, consume: Start, runtime: str, service: Service, tmp_path: Path
) -> None:
    released = released_driver("1.1.0", runtime, tmp_path)
    fleet = Fleet(db, broker, consume, SEED)

    def work_together() -> None:
        for member in fleet.members:
            fleet.until_ready(member)
        for _ in range(3):
            fleet.send_traffic()
        fleet.until_applied(but=fleet.chance.randrange(10, 30))

    old = fleet.start("single", *released)
    fleet.send_traffic()
    fleet.until(db.applied, "the released process works")
    for kind in ("closing", fleet.chance.choice(["single", "batch"])):
        fleet.start(kind, instance=old.instance)
    work_together()
    fleet.kill(old)
    fleet.until_applied()

    fleet.send(["interrupted"] * 3, service.record)
    victim = fleet.caller(service)
    fleet.start("batch", *released, instance=victim.instance)
    work_together()
    fleet.kill(victim)
    service.respond()
    fleet.send_traffic()
    # Only the released process remains.
    fleet.stop(fleet.members[0])
    fleet.send_traffic()
    fleet.check_ledger()

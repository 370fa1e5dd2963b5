"""One seed from its empty store to its last quiet point, and the report of its failure."""

import os
import shutil
import tempfile
import time
import traceback
from contextlib import ExitStack
from pathlib import Path
from random import Random

import alerts
import consumers.scenario
import consumers.world
from incidents import INCIDENTS, traffic
from plan import HOOK, ROUTES, ConsumerPlan, Options, Plan
from quiet import compare, settle
from repairs import REPAIRS, discard_scheduled_messages
from support import Wrong, wait
from world import RETENTION, World


def set_up(world: World, random: Random) -> None:
    if world.plan.protected:
        world.outbox.run("protect")
    if world.plan.aged:
        world.note("a history beyond the retention, and a jump of the sequence")
        topics = random.choices(["orders", "refunds", "audit"], k=20)
        world.enqueue([world.message(topic, age=2 * RETENTION) for topic in topics])
        world.store.jump()
        wait("the history's delivery", lambda: world.run_once().code == 0, world.options.patience)
        world.notifications_judged = len(world.pager.notifications)
        world.broker.read()
        for partition in world.broker.partitions:
            world.broker.prune(partition)
    if world.plan.aged and random.random() < 0.5:
        # Only here can a message be old and still newer than all before it.
        world.note("messages become due ten minutes after their enqueue, in a receiver outage")
        due = time.time() + 2
        world.enqueue([world.message("refunds", age=600, deliver_after=due) for _ in range(2)])
        world.receiver.stop()
    world.start_relay()
    traffic(world, random)
    settle(world)


def play_round(world: World, random: Random) -> None:
    # Each step has its own generator. Timing can change how much a step draws, but no later step.
    for repair in REPAIRS:
        step = Random(random.random())
        if step.random() < 0.5:
            repair(world, step)
    for _ in range(random.randint(3, 5)):
        step = Random(random.random())
        possible = [incident for incident in INCIDENTS if incident.is_possible(world)]
        [incident] = step.choices(possible, [incident.weight for incident in possible])
        world.note(incident.apply.__name__.replace("_", " "))
        incident.apply(world, step)
        alerts.excuse(world)
    # Good messages pass last, which shows that a receiver does not reject everything.
    if world.ledger.waiting(HOOK):
        settle(world)
    traffic(world, Random(random.random()))


def repair_everything(world: World, random: Random) -> None:
    for repair in REPAIRS:
        repair(world, random)
    discard_scheduled_messages(world, random)
    settle(world)
    for name in ROUTES:
        for entry in world.ledger.at(name):
            if entry.end in (None, "dead"):
                raise Wrong(f"every repair was made, and {entry} is {entry.end or 'waiting'}")


def play(world: World, wrong: list[str]) -> None:
    plan = world.plan
    set_up(world, Random(f"{plan.store}/{plan.seed}/start"))
    for number in range(plan.rounds + 1):
        step = play_round if number < plan.rounds else repair_everything
        step(world, Random(f"{plan.store}/{plan.seed}/{number}"))
        found = compare(world)
        wrong += [f"at quiet point {number + 1}, {objection}" for objection in found]
        if wrong and not world.options.keep_going:
            return


def report(world: World | consumers.world.World, wrong: list[str]) -> str:
    plan, released = world.plan, " --released" * world.options.released
    notifications = [
        f"{n.received_at - world.started_at:6.1f} s  {n}" for n in world.pager.notifications
    ]
    sections = {
        f"Seed {plan.seed} on {plan.store} is wrong": "\n".join(wrong).splitlines(),
        "Plan": [str(plan), f"load average {os.getloadavg()[0]:.0f} on {os.cpu_count()} CPU cores"],
        "Incidents": world.story,
        "Alerts": notifications,
        "Ledger": world.summary(),
        "Configuration, log output and every command's output": [str(world.outbox.directory)],
        "Run it again": [
            f"cargo xtask test incidents --stores {plan.store} --seeds {plan.seed}{released}"
        ],
    }
    return "\n".join(
        f"{title}:\n" + "\n".join(f"  {line}" for line in lines)
        for title, lines in sections.items()
    )


def run(plan: Plan | ConsumerPlan, options: Options) -> str | None:
    """Returns the report if the seed fails. Its directory then stays."""
    directory = Path(tempfile.mkdtemp(prefix=f"incidents-{plan.store}-{plan.seed}-"))
    wrong: list[str] = []
    with ExitStack() as stack:
        world: World | consumers.world.World
        if isinstance(plan, Plan):
            world = World(plan, options, directory, stack)
        else:
            world = consumers.world.World(plan, options, directory, stack)
        try:
            if isinstance(world, World):
                play(world, wrong)
            else:
                consumers.scenario.play(world, wrong)
        except Wrong as error:
            wrong.append(str(error))
        except Exception:
            wrong.append(traceback.format_exc())
        failure = report(world, wrong) if wrong else None
    if failure:
        (directory / "report.txt").write_text(failure)
        if isinstance(world, World):
            shutil.rmtree(world.broker.data)
    else:
        shutil.rmtree(directory)
    return failure

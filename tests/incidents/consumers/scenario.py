"""A consumer's incidents and repairs, in a seed's order. A quiet point follows each `yield`."""

import functools
import time
from collections.abc import Iterator
from random import Random

from consumers.ledger import FAILING, Job
from consumers.sources import COMMANDS, SOURCES, alerts, fields
from consumers.world import NAME, TOPICS, World
from support import Wrong, converge, wait

REFUSED, NOT_FOUND = 7, 8
# On a slow machine, a relay runs its checks up to this many seconds apart.
CHECKS_APART = 600


def repair(world: World, random: Random, verb: str, jobs: list[Job], *selection: str) -> None:
    """Uses the CLI or the dashboard, and checks the preview and the result."""
    ledger, ids = world.ledger, [str(job.id) for job in jobs]
    overtaken = [job for job in jobs if job.key and ledger.has_left_its_key(job)]
    reordered = 0 if verb == "discard" else len(overtaken)
    by_cli = bool(selection) or random.random() < 0.5
    world.note(f"{verb} {[job.number for job in jobs]} by the {'CLI' if by_cli else 'dashboard'}")
    if by_cli:
        command = (verb, NAME, *(selection or ids))
        if reordered:
            world.outbox.run(*command, codes=(REFUSED,))
        [result] = world.outbox.run(*command, "--yes").json["results"]
    else:
        route, body = "repairs", {"action": verb, "consumer": NAME}
        if verb == "rerun":
            route, body = f"consumers/{NAME}/rerun", {}
        route = "jobs/" + world.api(route, body | {"messages": ids, "confirmed": True})["id"]
        wait("the job's end", lambda: world.api(route)["finished_at"], world.options.patience)
        result = world.api(route)
        result["changed"] = result["error"] or result["result"]["done"]
    preview = {"messages": len(jobs), "reordered": reordered, "behind": ledger.behind(*jobs)}
    if wrong := list(fields(verb, result, changed=len(jobs), **preview)):
        raise Wrong("\n".join(wrong))
    for job in jobs:
        ledger.repair(verb, job)


def one_of_each(world: World, random: Random, *states: str) -> list[Job]:
    return [random.choice(jobs) for state in states if (jobs := world.ledger.having(state))]


def traffic(world: World, random: Random) -> None:
    for _ in range(8):
        world.enqueue(random.choice(TOPICS), random.choice([None, *"abcdefgh"]))


def bad_deploy(world: World, random: Random) -> Iterator[str]:
    traffic(world, random)
    for key, fault in zip([*"abcdef", None, None, None], FAILING * 3, strict=True):
        world.enqueue(random.choice(TOPICS), key, fault)
        world.enqueue(random.choice(TOPICS), key, random.choice([None, None, fault]))
    traffic(world, random)
    yield "a bad deploy"


def retry(world: World, random: Random) -> Iterator[str]:
    jobs = one_of_each(world, random, *FAILING)
    for job in jobs:
        world.set_fault(job, random.choice([None, job.fault]))
    repair(world, random, "retry", jobs)
    yield "a retry after a partial fix"


def discard(world: World, random: Random) -> Iterator[str]:
    repair(world, random, "discard", one_of_each(world, random, *FAILING, "blocked", "waiting"))
    yield "a discard"


def rerun(world: World, random: Random) -> Iterator[str]:
    jobs = sorted(random.sample(world.ledger.applied(), 4), key=lambda job: job.number)
    world.set_fault(jobs[0], random.choice(FAILING))
    repair(world, random, "rerun", jobs)
    yield "a rerun, in which one message fails"


def slow_handler(world: World, random: Random) -> Iterator[str]:
    job = world.enqueue(random.choice(TOPICS), "slow", "running")
    world.enqueue(job.topic, job.key)
    yield "a handler that does not return"
    world.outbox.run("discard", NAME, str(job.id), codes=(1,))
    world.set_fault(job, None)
    yield "a discard that came too late"


def toggle_pause(world: World, random: Random) -> Iterator[str]:
    verb = "resume" if world.ledger.is_paused else "pause"
    if random.random() < 0.5:
        world.outbox.run(verb, NAME)
    else:
        world.api(f"consumers/{NAME}/{verb}", {})
    world.ledger.is_paused = verb == "pause"
    traffic(world, random)
    yield f"a {verb}"


def fix_everything(world: World, random: Random) -> Iterator[str]:
    for job in world.ledger.jobs:
        world.set_fault(job, None)
    repair(world, random, "retry", world.ledger.having(*FAILING), "--all")
    yield "a retry after the complete fix"
    world.outbox.run("retry", NAME, "--all", codes=(NOT_FOUND,))


def steps(world: World, random: Random) -> Iterator[str]:
    yield "a start without a destination"
    world.outbox.run("init", "--consumer", NAME, "--topics", ",".join(TOPICS))
    world.relay.stop()
    world.outbox.run("relay", "--once")
    # A relay would ignore this discard, so it must not be reported as made.
    early = world.enqueue(TOPICS[0], None)
    world.outbox.run("discard", NAME, str(early.id), codes=(NOT_FOUND,))
    world.relay.start()
    world.ledger.is_fed = True
    repairs = random.sample([retry, discard, rerun, toggle_pause, toggle_pause], 5)
    for step in (bad_deploy, *repairs, fix_everything, slow_handler):
        yield from step(world, random)


def play(world: World, wrong: list[str]) -> None:
    for event in steps(world, Random(f"{world.plan.store}/{world.plan.seed}")):
        world.ledger.advance()
        world.note(f"quiet point after {event}: {world.ledger.summary()}")
        for source in (*SOURCES, *COMMANDS):
            deadline = time.time() + world.options.patience + CHECKS_APART * (source is alerts)
            poll = functools.partial(source, world)
            left = converge(poll, deadline, 8 if source in COMMANDS else 2)
            wrong += [f"after {event}, {source.__name__}: {objection}" for objection in left]
        if wrong and not world.options.keep_going:
            return

"""Compares each source with the consumer's ledger. Each function yields objections."""

import re
from collections import Counter
from collections.abc import Iterator
from typing import Any

from consumers.ledger import FAILING, QUEUED, Job
from consumers.world import NAME, World
from figures import equal


def fields(name: str, row: Any, **true: object) -> Iterator[str]:
    for field, value in true.items():
        yield from equal(f"{name}: {field}", row[field], value)


def counts(world: World) -> dict[str, int]:
    return {state: world.ledger.count(state) for state in (*FAILING, "blocked")}


def handler(world: World) -> Iterator[str]:
    """What has really run, and in which order each key's effects were committed."""
    world.relay.is_up()
    world.service.is_up()
    ledger, calls = world.ledger, Counter(map(int, world.calls.read_text().split()))
    for job in ledger.jobs:
        yield from equal(f"the number of calls for {job.number}", calls[job.number], job.calls)
    lanes = {job.number: job.lane() for job in ledger.jobs}
    found = [number for (number,) in world.store.sql("select number from effect order by turn")]
    true = [job.number for job in ledger.effects]
    yield from equal("effect", *(sorted(all, key=lanes.__getitem__) for all in (found, true)))
    if not ledger.is_fed and f"init --consumer {NAME}" not in world.service.log.read_text():
        yield "its log output does not say that nothing feeds it"


def verdict(world: World, state: str, problems: list[Any]) -> Iterator[str]:
    ledger = world.ledger
    # The CLI's `cure` is the dashboard's `hint`.
    text = "\n".join(f"{p['text']}. {p.get('cure') or p['hint']}" for p in problems)
    must = {
        f"outbox init --consumer {NAME}": not ledger.is_fed,
        f"outbox resume {NAME}": ledger.is_paused,
        f"outbox failures {NAME}": ledger.count(*FAILING) > 0,
        f"has {ledger.count('dead')} dead letter": ledger.count("dead") > 0,
        "cannot bill order": ledger.count("retrying") > 0,
    }
    for phrase, is_true in must.items():
        yield from equal(f"{phrase!r} in {text!r}", phrase in text, is_true)
    # A running handler becomes a problem with time.
    if any(must.values()) or not ledger.count("running"):
        yield from equal(f"the verdict {text!r}", state, "warning" if any(must.values()) else "ok")
    for problem in problems:
        yield from equal(f"the subject of {problem['text']!r}", problem.get("consumer"), NAME)


def status(world: World) -> Iterator[str]:
    ledger, report = world.ledger, world.outbox.run("status").json
    [row] = report["consumer_states"]
    yield from fields(NAME, row, waiting=ledger.count("waiting", "running"), **counts(world))
    yield from equal("paused", row["paused_at"] is not None, ledger.is_paused)
    yield from equal("running", [p["running"] for p in row["processes"]], [ledger.count("running")])
    applied = sum(kind["applied"] for process in row["processes"] for kind in process["types"])
    yield from equal("applied", applied, len(ledger.effects))
    yield from verdict(world, report["state"], report["problems"])


def status_table(world: World) -> Iterator[str]:
    text = world.outbox.text("status", "--wide")
    lines = [re.split(r" {2,}", line.strip()) for line in text.splitlines()]
    head, row, *_ = (cells for cells in lines if cells[0] in ("CONSUMER", NAME))
    true = {state.upper(): str(world.ledger.count(state)) for state in (*QUEUED, "dead")}
    yield from fields(NAME, dict(zip(head, row, strict=True)), **true)


def doctor(world: World) -> Iterator[str]:
    report = world.outbox.run("doctor", codes=(0, 1)).json
    problems = [finding for finding in report["findings"] if finding["state"] != "ok"]
    yield from verdict(world, report["state"], problems)


def groups(world: World, found: list[Any]) -> Iterator[str]:
    true: dict[tuple[str, str, str | None], list[Job]] = {}
    for job in world.ledger.having(*FAILING):
        true.setdefault((job.state, job.topic, job.failed_with), []).append(job)
    yield from equal(
        "state, type, messages and behind",
        sorted((g["state"], g["type"], g["messages"], g["behind"]) for g in found),
        sorted((*of[:2], len(jobs), world.ledger.behind(*jobs)) for of, jobs in true.items()),
    )


def entry(world: World, row: Any) -> Iterator[str]:
    [job] = (job for job in world.ledger.jobs if str(job.id) == row["id"])
    name, head = f"message {job.number}", job.blocked_by and str(job.blocked_by.id)
    yield from fields(name, row, state=job.state, reason=job.reason, blocked_by=head)
    if job.state != "done":
        behind = world.ledger.behind(job)
        yield from fields(name, row, key=job.key, attempts=job.attempts, behind=behind)
    present = {
        "its error": (f"order {job.number}" in (row["error"] or ""), FAILING),
        "a trace": ("write_invoice" in (row["trace"] or ""), FAILING),
        "a next try": (row["next_attempt_at"] is not None, ("retrying", "postponed")),
    }
    for what, (has_it, states) in present.items():
        yield from equal(f"{job.state} {name} has {what}", has_it, job.state in states)


def failures(world: World) -> Iterator[str]:
    found = world.outbox.run("failures").json["groups"]
    yield from groups(world, found)
    for group in found:
        yield from entry(world, group["sample"])


def show(world: World) -> Iterator[str]:
    """One message in each state."""
    for job in {(job.state, job.reason): job for job in world.ledger.jobs}.values():
        sent, received = world.outbox.run("show", str(job.id)).json["states"]
        yield from fields(f"message {job.number}", sent, destination=NAME, reason="sent")
        yield from entry(world, received)


def dead_commands(world: World) -> Iterator[str]:
    ledger, letters = world.ledger, world.outbox.run("dead", "letters").json["letters"]
    true = sorted(str(job.id) for job in ledger.having("dead"))
    yield from equal("letters", sorted(letter["message_id"] for letter in letters), true)
    for command in ("list", "groups"):
        text = world.outbox.text("dead", command)
        yield from equal(f"{NAME} in {text!r}", NAME in text, ledger.count(*FAILING) > 0)
    for job in ledger.having(*FAILING)[:1]:
        if f": {job.state}\n" not in (text := world.outbox.text("dead", "show", str(job.id))):
            yield f"message {job.number} is {job.state}: {text!r}"


def dashboard(world: World) -> Iterator[str]:
    ledger, listed = world.ledger, world.api("messages?limit=200")["messages"]
    states = {row["id"]: [at["state"] for at in row["consumers"]] for row in listed}
    for job in ledger.jobs:
        yield from equal(f"message {job.number}", states.get(str(job.id)), [job.state])
    page = world.api("overview?fresh=true")
    [row] = page["consumers"]
    yield from fields(NAME, row, running=ledger.count("running"), **counts(world))
    yield from fields(NAME, row, pending=ledger.count("waiting"), waiting=ledger.count(*QUEUED))
    yield from equal("paused", row["paused"], ledger.is_paused)
    yield from verdict(world, page["verdict"]["state"], page["verdict"]["problems"])
    yield from groups(world, world.api("handler-failures?fresh=true")["failures"])
    yield from equal("total", world.api("failures?fresh=true")["total"], ledger.count("dead"))


def reconcile(world: World) -> Iterator[str]:
    ledger = world.ledger
    if not ledger.is_fed:
        return
    result = world.outbox.run("reconcile", "-d", NAME, "--late", "1s", codes=(0, 1))
    [found], applied = result.json["ledgers"], len(ledger.applied())
    # By docs/operations/reconcile.md, what was discarded at a consumer stays dead here.
    dead = ledger.count("dead", "done") - applied
    yield from fields(NAME, found, arrived=applied, dead=dead, under_way=ledger.count(*QUEUED))
    yield from fields(NAME, found, missing=0, unexpected=0, undecided=0, duplicated=0)
    yield from equal("the exit status", result.code, int(dead > 0))


def alerts(world: World) -> Iterator[str]:
    ledger = world.ledger
    due = {
        f"{NAME} unfed": not ledger.is_fed,
        f"{NAME} failing": ledger.count("retrying"),
        f"{NAME} blocked": ledger.on_dead != "skip" and any(j.key for j in ledger.having("dead")),
        f"check:dead_letters {NAME}": ledger.count("dead"),
    }
    # These take longer than a quiet point usually lasts.
    slow = {
        f"{NAME} exhausting": ledger.count("retrying"),
        f"{NAME} stuck": ledger.count("running"),
    }
    must, may = ({alert for alert in all if all[alert]} for all in (due, due | slow))
    world.excuses |= may
    latest = {f"{n.destination} {n.cause}": n for n in world.pager.notifications}
    firing = {alert for alert, n in latest.items() if n.state == "firing"}
    yield from (f"{alert} is not firing" for alert in must - firing)
    for alert in (firing - may) | (set(latest) - world.excuses):
        yield f"the ledger has no cause for {latest[alert]}"
    yield from (f"quotes an error: {n}" for n in latest.values() if "cannot bill" in n.text)


# The cheap ones come first. The commands that follow then rarely have to be repeated.
SOURCES = (handler, alerts, dashboard)
COMMANDS = (status, status_table, doctor, failures, show, dead_commands, reconcile)

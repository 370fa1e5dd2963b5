"""Compares the verdict of `status`, `doctor` or the dashboard with the ledger."""

import re
import time
from collections.abc import Iterator
from typing import Any

from plan import HOOK, LOG, ROUTES
from world import World

# Without other trouble, `waiting` reports a message of this age.
OVERDUE = 60


def waiting_counts(text: str) -> list[int]:
    """The exact numbers of waiting messages that a sentence states."""
    pattern = r"(?<![\d,])(?<!bout )([\d,]+) messages? (?:(?:is|are) waiting|waits?)\b"
    return [int(number.replace(",", "")) for number in re.findall(pattern, text)]


def expected_problems(world: World) -> tuple[set[str], set[str], bool]:
    """The checks that must report a problem, those that may, and whether one must be an error."""
    ledger, must, may, is_error = world.ledger, set(), set(), False
    waiting = {name: ledger.waiting(name) for name in ROUTES}
    if not world.daemon.is_up():
        must.add("relays")
        may |= {"destinations", "waiting"} if any(waiting.values()) else {"destinations"}
        # A relay would not send the messages that are parked after a dead one either.
        is_error = any(not entry.parked for entries in waiting.values() for entry in entries)
    if ledger.ended(HOOK, "dead"):
        must.add("dead")
        may.add("keys_blocked")
    if any(entry.requested for entry in waiting[HOOK]):
        may |= {"dead", "keys_blocked"}
    for name in ROUTES:
        due = ledger.oldest(name)
        if not world.is_reachable(name):
            may |= {"broker", "waiting"}
        if due and time.time() - due[0] >= OVERDUE:
            may.add("waiting")
        if world.daemon.is_up() and world.is_out(name):
            must.add("waiting")
            is_error = True
    if ledger.rejected():
        (must if world.daemon.is_up() else may).add("waiting")
    if world.receiver.rejects_with:
        may.add("waiting")
    if ("losses", LOG) in world.excuses:
        may |= {"reconciliation", "alerts"}
    # A broker's loss stays open for an hour if the relay that saw it has ended.
    losses = [n for n in world.pager.notifications if n.cause == "broker"]
    if losses and losses[-1].state == "firing":
        may.add("alerts")
    return must, may | must, is_error


def judge_verdict(world: World, state: str, problems: list[Any]) -> Iterator[str]:
    must, may, is_error = expected_problems(world)
    for check in must - {problem["check"] for problem in problems}:
        yield f"the check {check} passes, and the ledger has a problem for it"
    if is_error and state != "error":
        yield f"the verdict is {state}, and the ledger has messages that cannot arrive"
    if (state == "ok") == bool(problems):
        yield f"the verdict is {state} with {len(problems)} problems"
    for problem in problems:
        check, text = problem["check"], problem["text"]
        if check not in may:
            yield f"the check {check} reports {text!r}, and the ledger has no cause"
        names = [problem["destination"]] if problem.get("destination") else ROUTES
        true = sum(len(world.ledger.waiting(name)) for name in names)
        if any(stated != true for stated in waiting_counts(text)):
            yield f"the check {check} reports {text!r}, and the ledger has {true} waiting"

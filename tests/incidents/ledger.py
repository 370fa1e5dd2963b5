"""What has really happened to each message, and what the guarantees say must follow.

The facts come from the writer, the receiver, the broker and the operator. The guarantees leave one
choice to the relay: whether a rejected message is held or dead, if others have passed beside it.
The ledger accepts the relay's choice where it is allowed, and then holds every source to it.
"""

import json
import math
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, field

from plan import HOOK, LOG, MAX_ATTEMPTS, ROUTES, Plan

OK, TOO_LARGE, INVALID = 200, 413, 422
# A delay that no seed outlasts.
FAR = 3600.0
# The relay can see answers in either order if they are this close.
OVERLAP = 1.0


@dataclass(eq=False)
class Message:
    number: int
    topic: str
    key: str | None = None
    # The receiver's status for this payload.
    answer: int = OK
    # How long before its enqueue the message is dated.
    age: float = 0
    deliver_after: float | None = None
    expires_at: float | None = None
    id: uuid.UUID = field(default_factory=uuid.uuid4)
    # The enqueue began and ended at these times.
    enqueued: tuple[float, float] = (math.inf, math.inf)
    retained: bool = True

    def payload(self) -> str:
        fields = {"n": self.number, "id": str(self.id), "topic": self.topic, "key": self.key}
        return json.dumps(fields | {"answer": self.answer})

    def due(self) -> tuple[float, float]:
        """The earliest and the latest time at which the message may have become due."""
        first, last = (max(at - self.age, self.deliver_after or 0) for at in self.enqueued)
        return first, last


@dataclass(eq=False)
class Entry:
    """One message at one destination."""

    message: Message
    destination: str
    answer: int
    # sent, dead, expired or discarded.
    end: str | None = None
    rejections: int = 0
    rejected_at: float = 0
    rejected_with: int | None = None
    resent: bool = False
    # Its rejections so far, if it was edited while held. They count until the edit applies.
    edited_after: int | None = None
    # A resend was requested while no relay was there to apply it.
    requested: bool = False
    # An earlier message of its key was open or dead when the ledger last looked.
    parked: bool = False

    def __str__(self) -> str:
        message = self.message
        return (
            f"{message.id} (number {message.number}, {message.topic}, key {message.key}, "
            f"rejected {self.rejections} times{', resent' * self.resent}) at {self.destination}"
        )

    def is_due(self) -> bool:
        return (self.message.deliver_after or 0) <= time.time()

    def resend(self) -> None:
        self.end, self.rejections, self.resent, self.requested = None, 0, True, True
        self.edited_after = None

    def edit(self) -> None:
        held_after = None if self.end else self.rejections
        self.resend()
        self.answer, self.edited_after = OK, held_after


class Ledger:
    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.messages: list[Message] = []
        self.entries: dict[str, dict[int, Entry]] = {HOOK: {}, LOG: {}}
        # When each of the receiver's URLs last accepted a message.
        self.passed_at: dict[str, float] = {}

    def add(self, message: Message) -> None:
        self.messages.append(message)
        for destination, topics in ROUTES.items():
            if message.topic in topics:
                answer = message.answer if destination == HOOK else OK
                self.entries[destination][message.number] = Entry(message, destination, answer)

    def at(self, destination: str) -> list[Entry]:
        return [entry for entry in self.entries[destination].values() if entry.message.retained]

    def of(self, message: Message) -> list[Entry]:
        return [at[message.number] for at in self.entries.values() if message.number in at]

    def target(self, entry: Entry) -> str:
        return entry.message.topic if self.plan.url_per_topic else HOOK

    def last_targets(self) -> list[str]:
        """The URLs at which the relay may have seen the last message pass."""
        last = max(self.passed_at.values(), default=0)
        return [target for target, at in self.passed_at.items() if at >= last - OVERLAP]

    def record_answer(self, entry: Entry, status: int) -> None:
        if status == OK:
            entry.end = "sent"
            self.passed_at[self.target(entry)] = time.time()
        else:
            entry.rejections += 1
            entry.rejected_at, entry.rejected_with = time.time(), status

    def ended(self, destination: str, end: str) -> list[Entry]:
        return [entry for entry in self.at(destination) if entry.end == end]

    def scheduled(self, destination: str) -> list[Entry]:
        return [entry for entry in self.at(destination) if not entry.end and not entry.is_due()]

    def waiting(self, destination: str) -> list[Entry]:
        """Committed, due, and neither sent nor final. Also decides which of them are parked."""
        waiting, blocked = [], set()
        for entry in self.at(destination):
            message = entry.message
            key = (message.topic, message.key)
            if entry.end is None and entry.is_due():
                entry.parked = key in blocked
                waiting.append(entry)
            blocks = entry.end is None or (entry.end == "dead" and self.plan.on_dead == "block_key")
            if blocks and message.key and not message.deliver_after:
                blocked.add(key)
        return waiting

    def rejected(self) -> list[Entry]:
        """The waiting messages that the receiver has rejected, oldest first."""
        return [entry for entry in self.waiting(HOOK) if entry.rejections]

    def oldest(self, destination: str) -> tuple[float, float] | None:
        """The bounds of the time at which the oldest waiting message became due."""
        waiting = self.waiting(destination)
        if not waiting:
            return None
        # A resent message became due at the resend, but only if the store can tell.
        latest = min(math.inf if entry.resent else entry.message.due()[1] for entry in waiting)
        return min(entry.message.due()[0] for entry in waiting), latest

    def must_die(self, entry: Entry) -> bool:
        """Whether a message that stays rejected has to end as dead."""
        return entry.rejected_with == TOO_LARGE or self.plan.max_hold is not None

    def may_be_dead(self, entry: Entry) -> bool:
        return not entry.end and self.has_run_out(entry)

    def has_run_out(self, entry: Entry) -> bool:
        """Whether the receiver's answers allow the relay to dead-letter the message."""
        if not entry.rejections:
            return False
        has_evidence = self.passed_at.get(self.target(entry), 0) >= entry.message.enqueued[0]
        counts = self.must_die(entry) or entry.resent or has_evidence
        is_final = entry.rejected_with in (TOO_LARGE, INVALID)
        rejections = entry.rejections + (entry.edited_after or 0)
        return counts and (is_final or rejections >= MAX_ATTEMPTS)

    def statuses(self, destination: str, flows: bool) -> Iterator[tuple[Entry, set[str], bool]]:
        """Each entry with the statuses that it may have, and whether it is waiting."""
        waiting = set(self.waiting(destination))
        for entry in self.at(destination):
            if entry.end:
                allowed = {entry.end}
            elif entry not in waiting:
                allowed = {"scheduled"} if flows else {"scheduled", "pending"}
            elif flows:
                allowed = {"parked" if entry.parked else "retrying"}
            else:
                allowed = {"pending", "scheduled", "retrying", "parked"}
                # It keeps its status until a relay applies the resend.
                if entry.requested:
                    allowed |= {"sent", "dead", "expired", "discarded"}
            yield entry, allowed, entry in waiting

    def summary(self, destination: str) -> str:
        waiting, oldest = self.waiting(destination), self.oldest(destination)
        counts = {
            "waiting": len(waiting),
            "of them parked": sum(entry.parked for entry in waiting),
            "of them rejected": sum(entry.rejections > 0 for entry in waiting),
            "not due": len(self.scheduled(destination)),
        }
        for end in ("sent", "dead", "expired", "discarded"):
            counts[end] = len(self.ended(destination, end))
        age = f", oldest {time.time() - oldest[0]:.0f} s" if oldest else ""
        return f"{destination}: " + ", ".join(f"{n} {name}" for name, n in counts.items()) + age

"""What the services wrote, what the consumers applied, and the comparison of the two."""

import json
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum

# The consumer gives every tombstone this label, because an erasure may remove its headers.
TOMBSTONE = "tombstone"


class Fate(Enum):
    ARRIVES = "must arrive"
    ROLLED_BACK = "was rolled back"
    DUPLICATE = "repeated a dedup key"
    CANCELLED = "was cancelled"
    REPLACED = "was replaced"
    ERASED = "was erased before it was applied"


@dataclass(eq=False)
class Message:
    # Rises in the order of the writes. Each store has one writer, so that is the commit order.
    number: int
    store: str
    topic: str
    key: str
    # What the handler does. `tests/chaos/src/service/consumer.rs` lists the values.
    behavior: str
    padding: int = 0
    fate: Fate = Fate.ARRIVES
    is_timer: bool = False
    # Whether an erasure has covered it, before or after it was applied.
    is_erased: bool = False

    @property
    def label(self) -> str:
        is_tombstone = self.behavior == TOMBSTONE
        return TOMBSTONE if is_tombstone else f"{self.store}-{self.number}-{self.behavior}"

    @property
    def headers(self) -> dict[str, str]:
        return {"outbox-tombstone": "true"} if self.label == TOMBSTONE else {"label": self.label}

    @property
    def payload(self) -> str:
        if self.label == TOMBSTONE:
            return ""
        return json.dumps({"label": self.label, "padding": "x" * self.padding})

    @property
    def lane(self) -> tuple[str, str, str]:
        return self.store, self.topic, self.key

    @property
    def precedes_later_ones(self) -> bool:
        """A timer joins its key when it fires, and a dead letter when it is redriven."""
        return not self.is_timer and self.behavior != "poison"

    def __str__(self) -> str:
        return f"{self.label} ({'timer, ' * self.is_timer}{self.topic}, key {self.key})"


@dataclass(frozen=True)
class Arrival:
    """The place and the names under which a message reaches a handler."""

    inbox: str
    store_header: str | None
    topic: str
    key: str


@dataclass(frozen=True)
class Effect:
    id: str
    label: str
    arrival: Arrival
    payload: bytes


class Ledger:
    def __init__(self) -> None:
        self.messages: list[Message] = []

    def add(self, store: str, topic: str, key: str, behavior: str = "plain") -> Message:
        self.messages.append(Message(len(self.messages), store, topic, key, behavior))
        return self.messages[-1]

    def expected(self) -> list[Message]:
        return [message for message in self.messages if message.fate is Fate.ARRIVES]

    def committed(self, store: str) -> list[Message]:
        """Those that have a row in the message table, unless they are timers that wait."""
        return [
            message
            for message in self.messages
            if message.store == store
            and (message.fate is Fate.ARRIVES or message.is_erased and not message.is_timer)
        ]

    def judge(self, effects: Sequence[Effect], route: Callable[[Message], Arrival]) -> list[str]:
        """`effects` has each inbox's rows in the order of their insertion."""
        by_label = {message.label: message for message in self.messages}
        counts = Counter(effect.label for effect in effects)
        found = [f"lost: {message}" for message in self.expected() if not counts[message.label]]
        found += [f"applied {n} times: {label}" for label, n in counts.items() if n > 1]
        ids: dict[str, str] = {}
        for effect in effects:
            if (other := ids.setdefault(effect.id, effect.label)) != effect.label:
                found.append(f"same id: {other} and {effect.label}")
            if message := by_label.get(effect.label):
                found += differences(message, effect, route(message))
            else:
                found.append(f"invented: {effect.label!r} was never written")
        return [*found, *out_of_order([by_label[label] for label in counts if label in by_label])]


def differences(message: Message, effect: Effect, arrival: Arrival) -> Iterator[str]:
    if message.fate is not Fate.ARRIVES:
        yield f"invented: {message} {message.fate.value}"
    if effect.arrival != arrival:
        yield f"misdelivered: {message} has {effect.arrival}, not {arrival}"
    if effect.payload != message.payload.encode():
        yield f"changed: {message} has {len(effect.payload)} bytes: {effect.payload[:60]!r}"


def out_of_order(applied: Sequence[Message]) -> Iterator[str]:
    latest: dict[tuple[str, str, str], Message] = {}
    for message in applied:
        ahead = latest.setdefault(message.lane, message)
        if ahead.number <= message.number:
            latest[message.lane] = message
        elif message.precedes_later_ones:
            yield f"out of order: {ahead} was applied before {message}"

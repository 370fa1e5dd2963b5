"""What a seed draws before its first incident, and the configuration that follows from it."""

from dataclasses import dataclass
from random import Random

STORES = ("postgres", "mysql", "sqlite")
HOOK, LOG = "hook", "log"
# `orders` has traffic in every round. `refunds` is the quiet topic.
ROUTES = {HOOK: ("orders", "refunds"), LOG: ("orders", "audit")}
MAX_ATTEMPTS = 4


@dataclass(frozen=True)
class Options:
    """The command line's settings, which are the same for every seed."""

    released: bool
    patience: float
    keep_going: bool


@dataclass(frozen=True)
class ConsumerPlan:
    store: str
    seed: int


@dataclass(frozen=True)
class Plan:
    store: str
    seed: int
    once: bool
    aged: bool
    protected: bool
    on_dead: str
    max_hold: str | None
    url_per_topic: bool
    scheduled_reconcile: bool
    rounds: int

    @staticmethod
    def draw(store: str, seed: int, released: bool = False) -> "Plan":
        random = Random(f"{store}/{seed}")
        once = random.random() < 0.3
        protected = random.random() < 0.6
        max_hold = random.choice([None, None, "0s", "3s"])
        return Plan(
            store,
            seed,
            once=once,
            aged=random.random() < 0.5,
            protected=protected and not released,
            on_dead=random.choice(["block_key", "skip"]),
            max_hold=None if released else max_hold,
            url_per_topic=random.random() < 0.75,
            # Each result takes up to a minute, so few seeds have a schedule.
            scheduled_reconcile=random.random() < 0.08 and not once,
            # A quiet point costs more than all the incidents before it.
            rounds=random.choice([1, 1, 1, 2]),
        )

    def configuration(self, store_url: str, receiver: int, broker: int, pager: int) -> str:
        path = "{topic}" if self.url_per_topic else "all"
        bound = f', max_hold = "{self.max_hold}"' if self.max_hold else ""
        schedule = f'[[reconcile]]\ncron = "* * * * *"\nsince = "1h"\ndestination = "{LOG}"'
        return f"""
[store]
url = "{store_url}"

[relay]
poll_idle = "1s"

[alerts]
webhook = "http://127.0.0.1:{pager}/"

[[destination]]
name = "{HOOK}"
topics = {list(ROUTES[HOOK])}
broker = "http://127.0.0.1:{receiver}/{path}"
options = {{ allow_private = true, concurrency = 4 }}
on_dead = "{self.on_dead}"
retry = {{ initial = "1s", max = "1s", jitter = 0, max_attempts = {MAX_ATTEMPTS}{bound} }}

[[destination]]
name = "{LOG}"
topics = {list(ROUTES[LOG])}
broker = "log://127.0.0.1:{broker}"
options = {{ partitions = 2 }}

{schedule if self.scheduled_reconcile else ""}
"""

"""Leaves copies of each customer's messages everywhere, erases some, and redrives the others.

While the files `bug` and `hold` exist, the handlers dead-letter or postpone the messages whose
labels request it. Each tenant has the same customers.
"""

from collections.abc import Iterator
from itertools import product

import reports
from databases import Call
from deployment import SHARED
from ledger import TOMBSTONE, Fate, Message
from support import Wrong
from traffic import Service
from world import World

# The customers that are erased in one store, in every store, and in none.
CUSTOMERS = OF_ONE, OF_ALL, BYSTANDER = "41", "42", "43"
# The erasures select this topic. The other one has the same keys.
TOPIC, OTHER_TOPIC = "orders", "refunds"


class Repairs:
    def __init__(self, world: World, services: list[Service]) -> None:
        self.world, self.services = world, services
        self.first = len(world.ledger.messages)
        self.faults = [world.outbox.directory / name for name in ("bug", "hold")]
        self.stuck = reports.Stuck()

    def play(self) -> None:
        world = self.world
        for fault in self.faults:
            fault.touch()
        self.dead_letter()
        # Without a queue, a postponed message would hold the consumer's only worker.
        if all(inbox.has_queue for inbox in world.inboxes.values()):
            self.postpone()
        world.note(f"{len(self.stuck.letters)} are dead letters, {len(self.stuck.queued)} held")
        world.until(lambda: reports.backlog(world, []), reports.INTERVAL)
        world.stop_relays()
        # An erasure does not reach the broker, which would deliver an unacknowledged record again.
        world.until(lambda: reports.unread(world), reports.INTERVAL)
        for index, service in enumerate(self.services):
            self.leave_unsent(service, extra=index)
        reports.check(world, self.stuck)
        if world.plan.has("erasure"):
            self.erase_customers()
            reports.check(world, self.stuck)
        for fault in self.faults:
            fault.unlink()
        self.redrive()
        world.is_relaying = True

    def dead_letter(self) -> None:
        lanes = [(TOPIC, key) for key in CUSTOMERS] + [(OTHER_TOPIC, OF_ONE)]
        for service, (topic, key) in product(self.services, lanes):
            service.enqueue(topic, key)
            self.stuck.letters.append(service.enqueue(topic, key, "poison"))
        self.world.until(self.not_in_place)

    def postpone(self) -> None:
        """A postponed message holds its key in every topic, but only in its own store."""
        first, *others = self.services
        self.stuck.queued.append(first.enqueue(TOPIC, "stuck", "held"))
        for service, key, how in product(self.services, CUSTOMERS, ("held", "plain")):
            self.stuck.queued.append(service.enqueue(TOPIC, key, how))
        self.world.until(self.not_in_place)
        for service in others:
            service.enqueue(TOPIC, "stuck")
        self.world.until(self.not_in_place)

    def messages(self) -> list[Message]:
        return self.world.ledger.messages[self.first :]

    def not_in_place(self) -> Iterator[str]:
        stuck = self.stuck.letters + self.stuck.queued
        yield from self.world.absent(m for m in self.messages() if m not in stuck)
        yield from self.differences("inbox_dead", self.stuck.letters)
        yield from self.differences("inbox_deferred", self.stuck.queued)

    def differences(self, table: str, expected: list[Message]) -> Iterator[str]:
        inboxes = [db for db in self.world.inboxes.values() if db.has_queue or "dead" in table]
        present = {label for inbox in inboxes for label in inbox.labels(table)}
        labels = {message.label for message in expected}
        yield from (f"not in {table}: {label}" for label in sorted(labels - present))
        yield from (f"still in {table}: {label}" for label in sorted(present - labels))

    def leave_unsent(self, service: Service, extra: int) -> None:
        """Each store gets another backlog, so that a figure from the wrong store is noticed."""
        for key in [OF_ONE, OF_ALL] + [BYSTANDER] * (1 + extra):
            self.stuck.unsent.append(service.enqueue(TOPIC, key))
        if self.world.plan.has("timers"):
            timer = self.world.ledger.add(service.store, TOPIC, OF_ONE)
            timer.is_timer = True
            service.transaction([Call("set_timer", timer, "reminder", 0.001)])
            self.stuck.timers.append(timer)

    def erase_customers(self) -> None:
        world = self.world
        service = world.random.choice(self.services)
        # The service deletes the customer, so that a compacted topic drops the key too.
        self.stuck.unsent.append(service.enqueue(TOPIC, OF_ONE, TOMBSTONE))
        one = ["--store", service.store] if world.plan.is_many else []
        self.erase(OF_ONE, [service.store], one)
        self.erase(OF_ALL, list(world.stores), ["--all-stores"] * world.plan.is_many)

    def erase(self, key: str, stores: list[str], selection: list[str]) -> None:
        world = self.world
        # The other column holds the key of another customer.
        rows = f"order,customer\n{BYSTANDER},{key}\n"
        (world.outbox.directory / "subjects.csv").write_text(rows)
        subjects = ["--keys", "subjects.csv", "--key-column", "customer", "--topic", TOPIC]
        world.outbox.run("erase", *selection, *subjects, *reports.shared_inbox(world), "--yes")
        world.note(f"erase key {key} in {', '.join(stores)}")
        for m in self.messages():
            if m.store in stores and (m.topic, m.key) == (TOPIC, key) and m.label != TOMBSTONE:
                m.is_erased = True
                if self.stuck.remove(m):
                    m.fate = Fate.ERASED
        if wrong := list(self.wrong_copies()):
            raise Wrong(*wrong)

    def wrong_copies(self) -> Iterator[str]:
        world, stuck = self.world, self.stuck
        stored = [m for m in world.ledger.expected() if m.payload and m not in stuck.timers]
        places = {
            "message": (world.stores, [m for m in stored if not m.is_erased]),
            "timer": (world.stores, stuck.timers),
            "inbox_dead": (world.inboxes, stuck.letters),
            "inbox_deferred": (
                {n: i for n, i in world.inboxes.items() if i.has_queue},
                stuck.queued,
            ),
        }
        for table, (databases, messages) in places.items():
            present = {label for db in databases.values() for label in db.labels(table)}
            labels = {message.label for message in messages}
            yield from (f"wrongly erased: {label} in {table}" for label in sorted(labels - present))
            yield from (f"not erased: {label} in {table}" for label in sorted(present - labels))

    def redrive(self) -> None:
        world, deployment = self.world, self.world.deployment
        command = ["dead", "redrive", "--all", "--yes"]
        # Only with several stores does the command find the database of an `inbox:` destination.
        names_inbox = deployment.is_shared and (deployment.has_broker or not world.plan.is_many)
        if names_inbox:
            command += ["--store", world.inboxes[SHARED].url]
        if not all(inbox.has_queue for inbox in world.inboxes.values()):
            command += ["--broker", f"log://{deployment.broker}"]
        repeated = sum(inbox.repeated_letters() for inbox in world.inboxes.values())
        letters = len(self.stuck.letters) + repeated
        output = world.outbox.run(*command).json
        results = [of["result"] for of in output["stores"]] if "stores" in output else [output]
        reported = sum(len(result["redriven"]) for result in results if result)
        if reported != letters:
            raise Wrong(f"dead redrive: reports {reported}, not {letters}")
        world.note(f"redrive {reported} dead letters")

"""One seed's store, relay, receiver, broker and pager, and what is wrong with them right now."""

import json
import time
import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import stores
from broker import Broker
from endpoints import Pager, Receiver
from ledger import OK, Ledger, Message
from plan import HOOK, LOG, ROUTES, Options, Plan
from product import Outbox, Process, Result, request
from support import Wrong, reserved_port

UNREACHABLE, BACKLOG = 5, 9
# This many rejected messages can be bad ones, and need not mean an outage.
FEW = 2
RETENTION = 7 * 86400


class World:
    def __init__(self, plan: Plan, options: Options, directory: Path, stack: ExitStack) -> None:
        self.plan, self.options = plan, options
        self.started_at = time.time()
        self.story: list[str] = []
        self.ledger = Ledger(plan)
        self.outbox = Outbox(directory)
        receiver, broker, pager, self.metrics_port, self.ui_port = (
            stack.enter_context(reserved_port()) for _ in range(5)
        )
        self.store = stores.create(plan.store, directory)
        stack.callback(self.store.drop)
        configuration = plan.configuration(self.store.url, receiver, broker, pager)
        (directory / "outbox.toml").write_text(configuration)

        self.receiver, self.pager = Receiver(receiver, self.ledger), Pager(pager)
        for endpoint in (self.receiver, self.pager):
            endpoint.start()
            stack.callback(endpoint.stop)
        self.broker = Broker(self.outbox, broker, self.ledger)
        metrics, ui = f"127.0.0.1:{self.metrics_port}", f"127.0.0.1:{self.ui_port}"
        serves = {"OUTBOX_UI_LISTEN": ui, "OUTBOX_UI_ALLOW_ACTIONS": "true"}
        # The metrics port opens last. Until then, an outage of the store makes the relay exit.
        self.daemon = Process(
            self.outbox, "relay", "--listen", metrics, port=self.metrics_port, **serves
        )
        self.doomed_run = Process(self.outbox, "relay", "--once", port=None)
        self.dashboard = Process(self.outbox, "ui", "--listen", ui, port=self.ui_port)
        for process in (self.broker.process, self.daemon, self.doomed_run, self.dashboard):
            stack.callback(process.kill)
        self.broker.process.start()

        # Whether the daemon runs, or single runs are being scheduled.
        self.has_relay = False
        self.last_run: Result | None = None
        # When the daemon last started, or a single run was last killed.
        self.relay_since = time.time()
        # Messages enqueued before this time may have been pruned, if they have ended.
        self.prunable_before = time.time() - RETENTION
        # The kinds and destinations of alerts that have had a cause since the last quiet point.
        self.excuses: set[tuple[str, str | None]] = set()
        self.notifications_judged = 0
        # The notifications that arrived while the store was unavailable, by their index.
        self.during_store_outage: set[int] = set()

    def note(self, event: str) -> None:
        self.story.append(f"{time.time() - self.started_at:6.1f} s  {event}")

    def summary(self) -> list[str]:
        return list(map(self.ledger.summary, ROUTES))

    def deadline(self) -> float:
        return time.time() + self.options.patience

    def api(self, route: str, body: object = None) -> Any:
        return json.loads(request(self.ui_port, f"/api/v1/{route}", body))

    def message(self, topic: str, key: str | None = None, **fields: Any) -> Message:
        message = Message(len(self.ledger.messages), topic, key, **fields)
        self.ledger.add(message)
        return message

    def new_key(self) -> str:
        return f"key-{len(self.ledger.messages)}"

    def enqueue(self, messages: list[Message]) -> None:
        began = time.time()
        for message in messages:
            message.enqueued = (began, began)
        self.store.enqueue(messages)
        for message in messages:
            message.enqueued = (began, time.time())

    def start_relay(self) -> None:
        self.has_relay = True
        if not self.plan.once:
            self.relay_since = time.time()
            self.daemon.start()

    def run_once(self, *arguments: str, deadline: int | None = None) -> Result:
        """A single run. It must not exit with 0 if a message waits from its start to its end."""
        before = {entry for name in ROUTES for entry in self.ledger.waiting(name)}
        limit = f"{deadline or self.options.patience / 2:.0f}s"
        # On a busy machine, a short deadline can pass before the run has connected.
        codes = (0, BACKLOG, UNREACHABLE) if deadline else (0, BACKLOG)
        result = self.outbox.run("relay", "--once", "--deadline", limit, *arguments, codes=codes)
        self.last_run = result
        self.refresh()
        left = [entry for name in ROUTES for entry in self.ledger.waiting(name) if entry in before]
        if left and result.code == 0:
            raise Wrong(f"`relay --once` exits with 0, and {len(left)} wait, such as {left[0]}")
        return result

    def is_reachable(self, destination: str) -> bool:
        if destination == HOOK:
            return self.receiver.is_up() and not self.receiver.throttles
        return self.broker.process.is_up()

    def flows(self, destination: str) -> bool:
        return self.has_relay and self.is_reachable(destination)

    def is_healthy(self) -> bool:
        return self.flows(HOOK) and self.flows(LOG) and not self.receiver.rejects_with

    def refresh(self) -> None:
        """Brings the ledger up to date with the broker, and with what the relay was free to do."""
        ledger = self.ledger
        self.daemon.is_up()
        if self.is_reachable(LOG) and ledger.waiting(LOG):
            self.broker.read()
        if undecided := [entry for entry in ledger.at(HOOK) if ledger.may_be_dead(entry)]:
            dead = self.dead_ids()
            for entry in undecided:
                if entry.message.id in dead and not entry.end:
                    entry.end = "dead"
        old = [m for m in ledger.messages if m.enqueued[0] - m.age < self.prunable_before]
        if any(message.retained and self.has_ended(message) for message in old):
            retained = self.store.retained()
            for message in filter(self.has_ended, old):
                message.retained = message.id in retained

    def has_ended(self, message: Message) -> bool:
        return all(entry.end not in (None, "dead") for entry in self.ledger.of(message))

    def dead_ids(self) -> set[uuid.UUID]:
        if self.options.released:
            listed = self.outbox.run("dead", "list", "-d", HOOK, "--limit", "1000").json
            return {uuid.UUID(row["id"]) for row in listed["exceptions"]}
        dead = "select id from outbox.message_status where destination = %s and status = 'dead'"
        return {stores.as_id(id) for (id,) in self.store.sql(dead, HOOK)}

    def unfinished(self) -> Iterator[str]:
        """What the relay still has to do before the next quiet point."""
        ledger = self.ledger
        for destination in ROUTES:
            for entry in ledger.waiting(destination) if self.flows(destination) else []:
                answer = (destination == HOOK and self.receiver.rejects_with) or entry.answer
                if entry.parked:
                    continue
                if answer == OK:
                    yield f"not delivered: {entry}"
                elif not entry.rejections or entry.rejected_with != answer:
                    yield f"not tried: {entry}"
                elif ledger.must_die(entry):
                    yield f"not dead: {entry}"

    def is_out(self, destination: str) -> bool | None:
        """Whether a relay must, or must not, report a total outage. None if it cannot know."""
        tried = [entry for entry in self.ledger.waiting(destination) if not entry.parked]
        if destination == HOOK and self.receiver.throttles:
            return None
        if not self.is_reachable(destination):
            return True if tried else None
        if destination == HOOK and self.receiver.rejects_with:
            # Only failures at the URL that worked last show that nothing passes any more.
            failing = Counter(map(self.ledger.target, tried))
            counts = [failing[target] for target in self.ledger.last_targets()]
            return True if min(counts or failing.values(), default=0) > FEW else None
        return False

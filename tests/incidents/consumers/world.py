"""One seed's store, relay, consumer and pager."""

import json
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import stores
from consumers.ledger import MAX_ATTEMPTS, Job, Ledger
from endpoints import Pager
from plan import ConsumerPlan, Options
from product import Outbox, Process, request
from support import reserved_port

NAME = "billing"
TOPICS = ("orders", "refunds")
HERE = Path(__file__).resolve().parent
PACKAGE = HERE.parents[2] / "clients/python/src"


class Service(Process):
    def command_line(self) -> list[str]:
        return [sys.executable, str(HERE / "service.py"), *self.arguments]


class World:
    def __init__(
        self, plan: ConsumerPlan, options: Options, directory: Path, stack: ExitStack
    ) -> None:
        self.plan, self.options = plan, options
        self.started_at = time.time()
        self.story: list[str] = []
        self.ledger = Ledger("skip" if plan.seed % 2 else "block_key")
        self.outbox = Outbox(directory)
        self.faults, self.calls = directory / "faults", directory / "calls"
        self.faults.mkdir()
        self.calls.touch()
        self.store = stores.create(plan.store, directory)
        stack.callback(self.store.drop)
        self.store.sql("create table effect (turn serial primary key, number int not null)")
        pager, self.ui_port = (stack.enter_context(reserved_port()) for _ in range(2))
        self.pager = Pager(pager)
        self.pager.start()
        stack.callback(self.pager.stop)
        # The store has another destination, and none for the consumer.
        (directory / "outbox.toml").write_text(f"""
[store]
url = "{self.store.url}"

[relay]
poll_idle = "1s"

[alerts]
webhook = "http://127.0.0.1:{pager}/"

[[destination]]
name = "audit"
topics = ["audit"]
broker = "log:./audit"
""")
        ui = {"OUTBOX_UI_LISTEN": f"127.0.0.1:{self.ui_port}", "OUTBOX_UI_ALLOW_ACTIONS": "true"}
        self.relay = Process(self.outbox, "relay", port=self.ui_port, **ui)
        settings = (NAME, self.store.url, self.ledger.on_dead, str(MAX_ATTEMPTS))
        self.service = Service(self.outbox, *settings, port=None, PYTHONPATH=str(PACKAGE))
        for process in (self.relay, self.service):
            stack.callback(process.kill)
            process.start()
        # The alerts that have had a cause.
        self.excuses: set[str] = set()

    def note(self, event: str) -> None:
        self.story.append(f"{time.time() - self.started_at:6.1f} s  {event}")

    def summary(self) -> list[str]:
        return [f"{job.number} ({job.id}, key {job.key}): {job.state}" for job in self.ledger.jobs]

    def api(self, route: str, body: object = None) -> Any:
        return json.loads(request(self.ui_port, f"/api/v1/{route}", body))

    def enqueue(self, topic: str, key: str | None, fault: str | None = None) -> Job:
        job = Job(len(self.ledger.jobs), topic, key)
        self.set_fault(job, fault)
        self.ledger.jobs.append(job)
        self.store.enqueue([job])
        return job

    def set_fault(self, job: Job, fault: str | None) -> None:
        job.fault, path = fault, self.faults / str(job.number)
        if fault:
            path.write_text(fault)
        else:
            path.unlink(missing_ok=True)

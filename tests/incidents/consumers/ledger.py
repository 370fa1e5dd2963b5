"""Predicts each message's state by docs/guides/states.md. It reads nothing from the product."""

from dataclasses import dataclass

from ledger import Message

MAX_ATTEMPTS = 2
FAILING = ("retrying", "postponed", "dead")
QUEUED = ("waiting", "running", "retrying", "postponed", "blocked")


@dataclass(eq=False)
class Job(Message):
    # The state in which the handler leaves it. With None, the handler succeeds.
    fault: str | None = None
    failed_with: str | None = None
    state: str = "waiting"
    reason: str | None = None
    attempts: int = 0
    calls: int = 0
    is_due: bool = True
    blocked_by: "Job | None" = None

    def lane(self) -> str:
        return self.key or str(self.id)


class Ledger:
    def __init__(self, on_dead: str) -> None:
        self.on_dead = on_dead
        self.is_fed = self.is_paused = False
        # In the order of the queue.
        self.jobs: list[Job] = []
        self.effects: list[Job] = []

    def having(self, *states: str) -> list[Job]:
        return [job for job in self.jobs if job.state in states]

    def count(self, *states: str) -> int:
        return len(self.having(*states))

    def applied(self) -> list[Job]:
        return [job for job in self.jobs if job.reason == "applied"]

    def behind(self, *heads: Job) -> int:
        return sum(job.blocked_by in heads for job in self.jobs)

    def has_left_its_key(self, job: Job) -> bool:
        return job.state == "done" or (job.state == "dead" and self.on_dead == "skip")

    def repair(self, verb: str, job: Job) -> None:
        if verb == "discard":
            job.state, job.reason, job.blocked_by = "done", "discarded", None
            return
        if self.has_left_its_key(job):
            self.jobs.remove(job)
            self.jobs.append(job)
        if job.state in ("dead", "done"):
            job.state, job.reason, job.attempts = "waiting", None, 0
        job.is_due = True

    def advance(self) -> None:
        """Makes every attempt that can be made."""
        heads: dict[str, Job] = {}
        for job in self.jobs:
            if self.has_left_its_key(job):
                continue
            head = heads.get(job.lane())
            job.blocked_by = head if head and head.state in FAILING else None
            if job.state in ("waiting", "blocked"):
                job.state = "blocked" if job.blocked_by else "waiting"
            if not head and job.is_due and not self.is_paused:
                job.calls += 1
                job.state, job.is_due = "running", False
            if job.state == "running":
                self.finish(job)
            if not self.has_left_its_key(job):
                heads.setdefault(job.lane(), job)

    def finish(self, job: Job) -> None:
        job.failed_with = job.fault
        job.attempts += job.fault in ("retrying", "dead")
        job.state = "dead" if job.attempts == MAX_ATTEMPTS else job.fault or "done"
        if job.state == "done":
            job.reason = "applied"
            self.effects.append(job)

    def summary(self) -> str:
        return ", ".join(f"{self.count(state)} {state}" for state in (*QUEUED, "dead", "done"))

"""A service that enqueues in the background, and keeps a ledger of what it has committed."""

import contextlib
import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pymysql

from brokers import record
from database import Queries
from scenario import KEYS

# Without a limit, a slow machine's consumers would fall further behind after each fault.
BACKLOG_MAX = 100
DISCONNECTED = (psycopg.OperationalError, pymysql.OperationalError, pymysql.InterfaceError)


class Traffic:
    """A tenth of its transactions roll back, and a twentieth of its messages fail once."""

    def __init__(
        self, db: Queries, topic: str, seed: int, backlog_max: int = BACKLOG_MAX, **behavior: str
    ) -> None:
        db.execute("create table ledger (its_key text not null, n integer not null)")
        self.db, self.topic, self.behavior = db, topic, behavior
        self.backlog_max = backlog_max
        self.chance = random.Random(seed)
        self.numbers = itertools.count()
        self.confirmed: list[int] = []
        self.stopped = threading.Event()
        self.thread = ThreadPoolExecutor(1)
        self.done = self.thread.submit(self.run)

    def run(self) -> None:
        while not self.stopped.wait(0.05):
            with contextlib.suppress(*DISCONNECTED):
                session = self.db.session()
                with contextlib.closing(session.connection):
                    while not self.stopped.wait(0.02):
                        if len(self.confirmed) - session.applied() < self.backlog_max:
                            self.write(session)

    def write(self, session: Queries) -> None:
        numbers = list(itertools.islice(self.numbers, self.chance.randint(1, 3)))
        session.execute("begin")
        for n in numbers:
            key, fails = self.chance.choice(KEYS), self.chance.random() < 0.05
            behavior = {"result": "fail", "times": 1} if fails else self.behavior
            session.execute("insert into ledger values (%s, %s)", key, n)
            session.enqueue(self.topic, record(key, n, **behavior))
        if self.chance.random() < 0.1:
            session.execute("rollback")
        else:
            session.execute("commit")
            self.confirmed += numbers

    def close(self) -> None:
        self.stopped.set()
        self.thread.shutdown()
        self.done.result()

    def ledger(self) -> dict[str, list[int]]:
        """Stops, and returns each key's committed numbers. A crash may hide a commit's result."""
        self.close()
        numbers: dict[str, list[int]] = {}
        for key, n in self.db.execute("select its_key, n from ledger order by n"):
            numbers.setdefault(key, []).append(n)
        assert set(self.confirmed) <= set(itertools.chain(*numbers.values()))
        return numbers

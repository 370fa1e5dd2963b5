"""A service whose replicas each have a relay, and the ledger of what it has committed."""

import json
import threading
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from databases import MySql, Postgres, Server, as_text
from processes import Process, pgbouncer
from product import TIMEOUT, Outbox
from support import listens, pause, reserved_port, variable, wait

PATIENCE = 90
KEYS = 4


@dataclass(frozen=True)
class Version:
    """A relay's configuration."""

    broker: str = "inbox:first"
    topics: tuple[str, ...] = ("orders",)
    catch_up: bool = True
    name: str = "shop"
    more: str = ""
    # Further parameters of a single store's URL, each after `&`.
    parameters: str = ""


@dataclass(frozen=True)
class Commit:
    number: int
    store: str
    topic: str
    key: str


class Service:
    """`store` is `postgres`, `pooler` or `mysql`. `mode` is `binary`, `embedded` or `many`."""

    def __init__(self, outbox: Outbox, stack: ExitStack, store: str, mode: str) -> None:
        self.outbox, self.stack, self.mode = outbox, stack, mode
        self.lease_seconds = 2
        self.commits: list[Commit] = []
        self.relays: list[Process] = []
        # Each database has one connection, which the traffic shares with the test.
        self.lock = threading.Lock()
        pooler = None
        if store == "pooler":
            pooler = stack.enter_context(reserved_port())
            self.serve(pgbouncer(outbox, pooler), pooler)
        self.stores: dict[str, Server] = {}
        for name in ("a", "b", "c") if mode == "many" else ("a",):
            database = f"d{uuid.uuid4().hex[:8]}_{name}"
            self.stores[name] = (
                MySql(outbox, database, "store")
                if store == "mysql"
                else Postgres(outbox, database, "store", pooler)
            )
            stack.callback(self.stores[name].drop)

    def launch(self, process: Process) -> Process:
        self.stack.callback(process.kill)
        process.start()
        return process

    def serve(self, server: Process, port: int) -> None:
        self.launch(server)
        wait(server.name, lambda: server.is_running() and listens(port), TIMEOUT)

    def start(self, version: Version, name: str = "") -> Process:
        """Starts a relay, and returns once the others can see it."""
        relay = self.spawn(version, name)
        self.await_start(relay)
        return relay

    def spawn(self, version: Version, name: str = "") -> Process:
        number = len(self.relays)
        command = self.command(version, name or f"relay-{number}")
        self.relays.append(self.launch(Process(self.outbox, f"relay-{number}", command)))
        return self.relays[-1]

    def await_start(self, relay: Process) -> None:
        name, table = relay.command[-1], "visitor" if self.mode == "many" else "relay"
        if isinstance(self.stores["a"], MySql) and self.mode == "many":
            table = "visit"
        query = f"select instance from outbox.{table}"

        def is_seen() -> bool:
            rows = [row for store in self.stores for row in self.sql(query, store)]
            return relay.is_running() and name in [as_text(instance) for (instance,) in rows]

        wait(f"the start of {name}", is_seen, PATIENCE)

    def command(self, version: Version, name: str) -> list[str]:
        if self.mode == "embedded":
            return [
                *(variable("OUTBOX_TEST_SERVICE"), "service", "relay", self.stores["a"].url),
                *(version.name, version.broker, "--lease-ttl", str(self.lease_seconds)),
                *(f"--topic={topic}" for topic in version.topics),
                *["--catch-up"] * version.catch_up,
                *("--instance", name),
            ]
        return [self.outbox.binary, "relay", "--config", self.file(version), "--name", name]

    def file(self, version: Version) -> str:
        stores = f'store.url = "{self.stores["a"].url}{version.parameters}"'
        if self.mode == "many":
            stores = "".join(f'stores.{name} = "{s.url}"\n' for name, s in self.stores.items())
        path = self.outbox.directory / f"{uuid.uuid4().hex[:8]}.toml"
        path.write_text(f"""relay.lease_ttl = "{self.lease_seconds}s"
{stores}
[[destination]]
name = "{version.name}"
topics = {json.dumps(version.topics)}
broker = "{version.broker}"
catch_up = {json.dumps(version.catch_up)}
{version.more}
""")
        return str(path)

    def run(self, *arguments: str, codes: Sequence[int] = (0,)) -> str:
        """Runs an operator's command on the first store, and returns what it prints."""
        done = self.outbox.execute([*arguments, "--store", self.stores["a"].url], "", codes)
        return done.stdout + done.stderr

    def await_status(self, text: str) -> str:
        wait(f"{text!r} in the status", lambda: text in self.status(), PATIENCE)
        return self.status()

    def status(self) -> str:
        """With each run of white space as one space."""
        return " ".join(self.run("status", codes=range(10)).split())

    def sql(self, statement: str, store: str = "a") -> list[tuple[object, ...]]:
        with self.lock:
            return self.stores[store].sql(statement)

    def commit(self, topic: str, count: int = 1) -> None:
        """Commits `count` messages in each store."""
        for name, store in [*self.stores.items()] * count:
            with self.lock:
                number = len(self.commits)
                commit = Commit(number, name, topic, str(number // 3 % KEYS))
                payload = str(number)
                fields = {"topic": topic, "key": commit.key, "headers": "{}", "payload": payload}
                store.execute(store.statements["enqueue"], fields | {"bytes": payload.encode()})
                self.commits.append(commit)

    @contextmanager
    def traffic(self, topics: list[str]) -> Iterator[None]:
        """Commits to each of `topics` all the while. The caller may change the list."""
        stop = threading.Event()

        def write() -> None:
            while not stop.is_set():
                for topic in list(topics):
                    self.commit(topic)
                pause(0.05)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            yield
            assert writer.is_alive()
        finally:
            stop.set()
            writer.join()

    def queued(self, queue: str) -> list[int]:
        """The messages in the consumer's queue of every store, in the order of each key."""
        query = f"select payload from outbox.inbox_deferred where consumer = '{queue}'"
        rows = [r for store in self.stores for r in self.sql(f"{query} order by position", store)]
        return [int(as_text(payload)) for (payload,) in rows]

    def await_arrival(self, *queues: str) -> None:
        """Waits until `queues` hold everything that is committed now."""
        wanted = set(range(len(self.commits)))

        def has_arrived() -> bool:
            return wanted <= {number for queue in queues for number in self.queued(queue)}

        wait(f"{len(wanted)} messages in {queues}", has_arrived, PATIENCE)

    def await_use(self, queue: str) -> None:
        """Waits until `queue` has a message of each store that is committed after now."""
        first = len(self.commits)

        def is_used() -> bool:
            stores = {self.commits[n].store for n in self.queued(queue) if n >= first}
            return stores == set(self.stores)

        wait(f"new messages in {queue}", is_used, PATIENCE)

    def by_key(self, numbers: Sequence[int]) -> dict[tuple[str, str, str], list[int]]:
        keys: dict[tuple[str, str, str], list[int]] = {}
        for commit in (self.commits[number] for number in numbers):
            keys.setdefault((commit.store, commit.topic, commit.key), []).append(commit.number)
        return keys

    def assert_exact(self, numbers: Sequence[int]) -> None:
        """`numbers` has every commit once, and each key's in order."""
        found = self.by_key(numbers)
        for key, wanted in self.by_key(range(len(self.commits))).items():
            assert found.get(key) == wanted, f"{key} has {found.get(key)} instead of {wanted}"

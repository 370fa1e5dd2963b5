"""One build of `outbox` with its stores, and a webhook that notes when each message arrives."""

import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory
from uuid import uuid4

from rig import BenchmarkError, Child, child, run, until
from servers import MySql, Postgres


@dataclass(frozen=True)
class Setting:
    """`port` is the server's or its pooler's."""

    server: Postgres | MySql
    port: int
    stores: int


class Receiver(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: "Webhook"

    def do_POST(self) -> None:
        store = self.rfile.read(int(self.headers["content-length"])).decode()
        self.server.arrivals.append((time.monotonic(), int(store)))
        self.do_HEAD()

    def do_HEAD(self) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")


class Webhook(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Receiver)
        # Each with the number of its store.
        self.arrivals: list[tuple[float, int]] = []

    def handle_error(self, *_: object) -> None:
        """A relay that stops resets its connections."""


class Scene:
    def __init__(self, binary: Path, setting: Setting, stack: ExitStack) -> None:
        self.binary, self.setting, self.stack = binary, setting, stack
        self.server, self.relays = setting.server, 0
        self.is_mysql = isinstance(self.server, MySql)
        self.directory = Path(stack.enter_context(TemporaryDirectory(prefix="outbox-bench-")))
        self.webhook = stack.enter_context(Webhook())
        threading.Thread(target=self.webhook.serve_forever, daemon=True).start()
        stack.callback(self.webhook.shutdown)
        self.databases = [self.create() for _ in range(setting.stores)]
        self.writers = [self.session(database) for database in self.databases]
        url = f"http://127.0.0.1:{self.webhook.server_port}/"
        self.configure(f'broker = "{url}"\noptions.allow_private = true')

    def create(self) -> str:
        if isinstance(self.server, MySql):
            database = f"bench{uuid4().hex[:8]}"
            self.server.sql("mysql", f"create database {database}")
        else:
            database = self.server.create()
            self.stack.callback(self.server.drop, database)
        run([self.binary, "migrate", "--store", self.server.url(database)])
        return database

    def session(self, database: str) -> Child:
        server = self.server
        command = [*server.client, database] if isinstance(server, MySql) else server.psql(database)
        return self.stack.enter_context(child(command, self.directory))

    def configure(self, broker: str) -> None:
        ports = (f":{self.server.port}/", f":{self.setting.port}/")
        urls = [self.server.url(database).replace(*ports) for database in self.databases]
        stores = "".join(f'stores.s{n} = "{url}"\n' for n, url in enumerate(urls))
        stores = stores if len(urls) > 1 else f'store.url = "{urls[0]}"\n'
        destination = f'[[destination]]\nname = "d"\ntopics = ["*"]\n{broker}\n'
        (self.directory / "outbox.toml").write_text(stores + destination)

    def relay(self) -> Child:
        self.relays += 1
        command = [str(self.binary), "relay", "--name", f"relay-{self.relays:02}"]
        return self.stack.enter_context(child(command, self.directory))

    def lead(self) -> Child:
        """Starts the first relay, and returns once it has delivered from every store."""
        relay = self.relay()
        for store in range(len(self.databases)):
            self.enqueue(store)
        self.await_arrivals(len(self.databases))
        return relay

    def enqueue(self, store: int) -> None:
        """Returns before the commit."""
        stdin = self.writers[store].process.stdin
        assert stdin
        if self.is_mysql:
            stdin.write(f"call outbox_enqueue('orders', '{store}', null);\n")
        else:
            stdin.write(f"select outbox.enqueue('orders', '{store}');\n")
        stdin.flush()

    def await_arrivals(self, count: int) -> None:
        if not until(lambda: len(self.webhook.arrivals) >= count, 60, 0.05):
            logs = "".join(log.read_text()[-1000:] for log in self.directory.glob("*.log"))
            raise BenchmarkError(f"{len(self.webhook.arrivals)} of {count} arrived:\n{logs}")


@contextmanager
def scene(binary: Path, setting: Setting) -> Iterator[Scene]:
    with ExitStack() as stack:
        yield Scene(binary, setting, stack)

"""A store, a webhook receiver and a server with the dashboard, for one test."""

import http.client
import json
import os
import re
import sqlite3
import subprocess
import threading
import time
import uuid
from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import jsonschema
import psycopg

TESTS = Path(__file__).parent.parent
OPENAPI_FILE = TESTS / "../../../docs/openapi/dashboard.json"
OPENAPI = json.loads(OPENAPI_FILE.read_text())
BINARY = os.environ["OUTBOX_TEST_BINARY"]
ENVIRONMENT = {k: v for k, v in os.environ.items() if not k.startswith("OUTBOX_")}
TIMEOUT = 60
MARKUP = '<img src=x onerror="document.title=1"><b>bold</b>'


def wait_for(check: Callable[[], Any]) -> Any:
    """Returns the first true result of `check`."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := check()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)
    return result


class Receiver(ThreadingHTTPServer):
    """Rejects a body that contains a word of `rejected` with 413, which dead-letters it at once."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.rejected = {"EURO"}
        self.quotes = False
        self.accepted: list[Any] = []
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Receiver

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        word = next((word for word in tuple(self.server.rejected) if word in body), None)
        reply = f"currency {word} is unknown".encode() if word else b""
        if word and self.server.quotes:
            reply += b": " + body.encode()
        if not word:
            self.server.accepted.append(json.loads(body))
        self.send_response(413 if word else 200)
        self.send_header("content-length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    def log_message(self, format: str, *args: Any) -> None:
        pass


class Api:
    """Calls the API, and checks every response against the OpenAPI document."""

    def __init__(self, url: str, **headers: str) -> None:
        self.url = urlsplit(url)
        self.headers = headers

    def raw(self, method: str, path: str, body: Any = None, **headers: str) -> Any:
        connection = http.client.HTTPConnection(self.url.netloc, timeout=TIMEOUT)
        every = {"content_type": "application/json"} | self.headers | headers
        every = {name.replace("_", "-"): value for name, value in every.items()}
        path = path if path.startswith("/") else self.url.path + path
        connection.request(method, path, None if body is None else json.dumps(body), every)
        response = connection.getresponse()
        response.body = response.read()
        connection.close()
        return response

    def call(self, method: str, path: str, body: Any, status: int, **headers: str) -> Any:
        response = self.raw(method, f"api/v1/{path}", body, **headers)
        assert response.status == status, (path, response.body)
        if status == 204:
            return None
        result, schema = json.loads(response.body), {"$ref": "#/components/schemas/Problem"}
        if status < 400:
            matches = (t for t in OPENAPI["paths"] if matches_template(t, path))
            documented = OPENAPI["paths"][next(matches)][method.lower()]["responses"][str(status)]
            schema = documented["content"]["application/json"]["schema"]
        jsonschema.Draft202012Validator(schema | {"components": OPENAPI["components"]}).validate(
            result
        )
        return result

    def get(self, path: str, status: int = 200, **headers: str) -> Any:
        return self.call("GET", path, None, status, **headers)

    def post(self, path: str, body: Any = None, status: int = 200, **headers: str) -> Any:
        return self.call("POST", path, body, status, **headers)

    def settled(self, job: Any) -> Any:
        """Waits until the job has finished or awaits its confirmation."""
        while job["state"] in ("planning", "running"):
            job = wait_for(lambda id=job["id"], old=job["state"]: self.changed(id, old))
        return job

    def changed(self, id: str, old: str) -> Any:
        job = self.get(f"jobs/{id}")
        return job["state"] != old and job

    def repair(self, **request: Any) -> Any:
        return self.settled(self.post("repairs", request, 202))

    def failures(self, total: int) -> Any:
        """Waits until `total` messages have failed, and returns their groups."""
        wait_for(lambda: self.get("failures?fresh=true")["total"] == total)
        self.get("overview?fresh=true")
        self.get("handler-failures?fresh=true")
        return self.get("failures")["failures"]


def matches_template(template: str, path: str) -> bool:
    return bool(re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", template), "/" + path.split("?")[0]))


class Stand:
    """The destination `hooks` covers `orders.*`, and `log` covers `events.*`."""

    def __init__(self, kind: str, directory: Path) -> None:
        self.is_postgres = kind == "postgres"
        self.directory = directory
        self.receiver = Receiver()
        self.process: subprocess.Popen[bytes] | None = None
        self.schema = f"ui_{uuid.uuid4().hex}"
        self.store = "sqlite:outbox.db"
        if self.is_postgres:
            self.store = os.environ["OUTBOX_TEST_POSTGRES_URL"]
        self.configure("")
        self.run("migrate")
        self.database: Any = (
            psycopg.connect(self.store)
            if self.is_postgres
            else sqlite3.connect(directory / "outbox.db", timeout=TIMEOUT)
        )

    def configure(self, ui: str) -> None:
        schema = f', schema = "{self.schema}"' if self.is_postgres else ""
        (self.directory / "outbox.toml").write_text(f"""
            store = {{ url = "{self.store}"{schema} }}
            [[destination]]
            name = "hooks"
            topics = ["orders.*"]
            broker = "http://127.0.0.1:{self.receiver.server_port}/{{topic}}"
            options = {{ allow_private = true }}
            [[destination]]
            name = "log"
            topics = ["events.*"]
            broker = "log:./log"
            [ui]
            listen = "127.0.0.1:0"
            {ui}
        """)

    def run(self, *arguments: str, status: int = 0, stdin: str = "") -> Any:
        """Runs a command, and returns its JSON output or error."""
        command = [BINARY, *arguments, "--json"]
        options = {"cwd": self.directory, "env": ENVIRONMENT, "timeout": TIMEOUT}
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, **options)
        assert done.returncode == status, done.stderr
        return json.loads(done.stderr.splitlines()[-1] if status else done.stdout)

    def start(self, ui: str = "allow_actions = true", *command: str) -> Api:
        """Starts a relay that serves the dashboard, or another command."""
        self.stop()
        self.configure(ui)
        log = self.directory / "output"
        with log.open("w") as output:
            options = {"cwd": self.directory, "env": ENVIRONMENT, "stderr": output}
            arguments = [BINARY, *(command or ["relay"])]
            process = self.process = subprocess.Popen(arguments, stdout=output, **options)

        def address() -> Any:
            assert process.poll() is None, log.read_text()
            return re.search(r'serving the dashboard.*?(http://[^\s"]+)["\n]', log.read_text())

        self.url = wait_for(address)[1]
        return Api(self.url)

    def stop(self) -> None:
        if process := self.process:
            self.process = None
            process.terminate()
            assert process.wait(TIMEOUT) == 0

    def close(self) -> None:
        self.stop()
        if self.is_postgres:
            self.sql(f"drop schema {self.schema} cascade")
        self.database.close()
        self.receiver.shutdown()
        self.receiver.server_close()

    def sql(self, statement: str, rows: Iterable[tuple[Any, ...]] = ((),)) -> None:
        """Runs `statement` for each row. `@` stands before the name of a table."""
        statement = statement.replace("@", f"{self.schema}." if self.is_postgres else "outbox_")
        statement = statement.replace("?", "%s") if self.is_postgres else statement
        self.database.cursor().executemany(statement, list(rows))
        self.database.commit()

    def uuid(self, id: str) -> Any:
        return uuid.UUID(id) if self.is_postgres else uuid.UUID(id).bytes

    def time(self, age: timedelta, per_second: int = 1_000_000) -> Any:
        at = datetime.now(UTC) - age
        return at if self.is_postgres else int(at.timestamp() * per_second)

    def enqueue(self, topic: str, payloads: Iterable[Any], minutes: int = 1, **more: Any) -> Any:
        """Commits messages that are `minutes` old, and returns their IDs."""
        bodies = [p if isinstance(p, bytes) else json.dumps(p).encode() for p in payloads]
        ids = [str(uuid.uuid4()) for _ in bodies]
        same = (topic, json.dumps(more.get("headers", {})), self.time(timedelta(minutes=minutes)))
        self.sql(
            "insert into @message (id, key, payload, topic, headers, created_at)"
            " values (?, ?, ?, ?, ?, ?)",
            [
                (self.uuid(id), more.get("key", id), body, *same)
                for id, body in zip(ids, bodies, strict=True)
            ],
        )
        return ids

    def apply(self, consumer: str, ids: Iterable[str]) -> None:
        """Writes what a consumer writes when it applies these messages."""
        now = self.time(timedelta(), 1000)
        rows = [(consumer, self.uuid(id), now) for id in ids]
        self.sql("insert into @inbox (consumer, message_id, accepted_at) values (?, ?, ?)", rows)

    def dead_letter(self, consumer: str, ids: list[str], error: str, payload: bytes) -> None:
        now = self.time(timedelta(), 1000)
        self.sql(
            'insert into @inbox_dead (consumer, message_id, topic, "partition", "offset", payload,'
            " attempts, error, dead_at) values (?, ?, 'events.shipped', 0, ?, ?, 3, ?, ?)",
            [(consumer, self.uuid(id), n, payload, error, now) for n, id in enumerate(ids)],
        )

    def postpone(self, ids: list[str], error: str) -> None:
        """Makes dead messages retrying, with the next attempt in a day. No relay may run."""
        self.sql(
            "update @delivery set state = 'retrying', next_attempt = ?, last_error = ?"
            " where seq in (select seq from @message where id = ?)",
            [(self.time(timedelta(days=-1)), error, self.uuid(id)) for id in ids],
        )

    def records(self) -> Any:
        return self.run("log", "tail", "--dir", "log", "-t", "events.shipped", "-n", "99")[
            "records"
        ]

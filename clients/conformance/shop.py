"""Runs one of the services in examples/, and checks it from the outside."""

import contextlib
import http.client
import json
import os
import shutil
import socket
import tempfile
import threading
import uuid
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pymysql

from support import CLIENTS, DOWNLOADS, ROOT, TIMEOUT_SECONDS, Process, run, variable

EXAMPLES = {
    "go": ROOT / "examples/go",
    "java": ROOT / "examples/spring-boot",
    "python": ROOT / "examples/fastapi",
    "rust": ROOT / "examples/axum",
    "typescript": ROOT / "examples/nestjs",
}


def sources(example: Path) -> list[Path]:
    """The example's files, without those that git ignores."""
    listed = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=example)
    return [example / name for name in listed.split("\0") if (example / name).is_file()]


def copy_example(language: str, directory: Path) -> Path:
    for file in sources(EXAMPLES[language]):
        copy = directory / "shop" / file.relative_to(EXAMPLES[language])
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    return directory / "shop"


def install_outside(language: str, directory: Path, *source: str | Path, **variables: str) -> Path:
    """Installs a copy of the example, with our package from `source`."""
    copy = copy_example(language, directory)
    run(CLIENTS / language / "conformance/install", *source, cwd=copy, **variables, **DOWNLOADS)
    return copy


def rows(url: str, query: str) -> list[tuple[object, ...]]:
    if url.startswith("postgres"):
        with psycopg.connect(url) as connection:
            return connection.execute(query).fetchall()
    at = urlsplit(url)
    login = {"user": at.username, "password": at.password or "", "database": at.path[1:]}
    with pymysql.connect(host=at.hostname, port=at.port, **login) as connection:
        cursor = connection.cursor()
        cursor.execute(query.replace("outbox.", "outbox_").replace("m.key", "message_key"))
        return list(cursor.fetchall())


@contextlib.contextmanager
def receipts_api() -> Iterator[tuple[str, list[str]]]:
    """The URL of an API whose first response is 503, and each request's idempotency key."""
    keys: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            if self.headers["Transfer-Encoding"] == "chunked":
                while self.rfile.read(int(self.rfile.readline(), 16) + 2) != b"\r\n":
                    pass
            self.rfile.read(int(self.headers["Content-Length"] or 0))
            keys.append(self.headers["Idempotency-Key"])
            self.send_response(200 if len(keys) > 1 else 503)
            self.send_header("Content-Length", "0")
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/receipts", keys
        finally:
            server.shutdown()


def post_order(port: int, order: dict[str, object]) -> tuple[int, bytes] | None:
    """Returns None while the service does not listen."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)
    with contextlib.closing(connection), contextlib.suppress(ConnectionRefusedError):
        headers = {"Content-Type": "application/json"}
        connection.request("POST", "/orders", json.dumps(order), headers)
        response = connection.getresponse()
        return response.status, response.read()
    return None


@contextlib.contextmanager
def running(example: Path, binary: Path, **variables: str) -> Iterator[tuple[Process, int]]:
    with tempfile.TemporaryDirectory() as directory, socket.socket() as reserved:
        # The service sets SO_REUSEADDR too, so it can listen on the port that this socket reserves.
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        # Cargo's directory may also have a test program named `node`.
        Path(directory, "outbox").symlink_to(binary)
        variables |= {"PORT": str(port), "PATH": f"{directory}:{os.environ['PATH']}"}
        command = [ROOT / "examples/run", "--no-install", example]
        shop = Process(command, Path(directory), variables)
        try:
            yield shop, port
        finally:
            # SIGKILL would leave the script's children running.
            shop.terminate()
            print(shop.output()[-8000:])
            shop.exit_code()


def check_shop(example: Path, url: str, binary: Path | None = None, **variables: str) -> None:
    """Runs an installed example, places an order, and expects the effects of both handlers."""
    binary = binary or Path(variable("OUTBOX_TEST_BINARY"))
    with (
        receipts_api() as (api, keys),
        running(example, binary, DATABASE_URL=url, RECEIPTS_URL=api, **variables) as (shop, port),
    ):
        invalid = {"customer": "ann", "amount_cents": -1}
        assert shop.until(lambda: post_order(port, invalid), "it listens")[0] in (400, 422)
        status, body = post_order(port, {"customer": "ann", "amount_cents": 1200})
        assert status == 201, body
        order = int(json.loads(body)["id"])
        invoices = f"select amount_cents from invoices where order_id = {order}"
        shop.until(lambda: rows(url, invoices) and len(keys) > 1, "both handlers have run")
        shop.stop()

        assert rows(url, invoices) == [(1200,)]
        assert [uuid.UUID(key) for key in keys] == [uuid.UUID(keys[0])] * 2
        messages = "select topic, m.key, headers from outbox.message m order by created_at desc"
        topic, key, headers = rows(url, messages)[0]
        assert topic in ("orders", b"orders") and int(key) == order
        assert "order.placed" in str(headers)
        for name in ("billing", "receipts"):
            assert f'consumer "{name}" stopped' in shop.output().replace('\\"', '"')

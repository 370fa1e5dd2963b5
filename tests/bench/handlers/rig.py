"""Database servers and child processes, on loopback and in a temporary directory."""

import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

Command = Sequence[str | Path]

# The user's settings must not change what is measured, or where it connects.
ENVIRONMENT = {k: v for k, v in os.environ.items() if not k.startswith(("OUTBOX_", "PG", "MYSQL_"))}
ENVIRONMENT["AWS_EC2_METADATA_DISABLED"] = "true"
SETTINGS = ["fsync=on", "shared_buffers=1GB", "max_wal_size=4GB", "max_connections=300"]


class BenchmarkError(Exception):
    """The benchmark cannot produce a figure."""


def run(command: Command, **options: Any) -> str:
    """Returns the output of a command that must succeed."""
    options.setdefault("env", ENVIRONMENT)
    done = subprocess.run(command, capture_output=True, text=True, **options)
    if done.returncode != 0:
        raise BenchmarkError(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return str(done.stdout).strip()


def until(reached: Callable[[], bool], seconds: float, pause: float = 0.2) -> bool:
    deadline = time.monotonic() + seconds
    while not reached():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)
    return True


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return int(free.getsockname()[1])


class Child:
    def __init__(self, process: "subprocess.Popen[str]", log: Path) -> None:
        self.process, self.log = process, log

    def check(self) -> None:
        """Fails if the process has failed."""
        if self.process.poll():
            raise BenchmarkError(f"{self.process.args!r} failed:\n{self.log.read_text()[-4000:]}")

    def peak_mib(self) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024


@contextmanager
def child(
    command: Command, directory: Path, stop: signal.Signals = signal.SIGTERM, **options: Any
) -> Iterator[Child]:
    """Runs a process for the duration of the block."""
    with tempfile.NamedTemporaryFile("w", dir=directory, suffix=".log") as log:
        process = subprocess.Popen(
            command,
            cwd=directory,
            env=ENVIRONMENT,
            stdin=subprocess.PIPE,
            stdout=log,
            stderr=log,
            text=True,
            **options,
        )
        try:
            yield Child(process, Path(log.name))
        finally:
            process.send_signal(stop)
            try:
                process.wait(30)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


class Postgres:
    def __init__(self, programs: Path, port: int, directory: Path) -> None:
        self.programs, self.port, self.directory = programs, port, directory
        self.databases = 0

    def url(self, database: str) -> str:
        return f"postgres://postgres@127.0.0.1:{self.port}/{database}"

    def psql(self, database: str) -> Command:
        return [self.programs / "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", self.url(database)]

    def sql(self, database: str, script: str) -> str:
        return run(self.psql(database), input=script)

    def numbers(self, database: str, query: str) -> list[float]:
        """Returns the columns of one row. Null is 0."""
        return [float(value or 0) for value in self.sql(database, query).split("|")]

    def create(self, template: str = "template0") -> str:
        self.databases += 1
        name = f"bench{self.databases}"
        # The default since PostgreSQL 15 writes the whole template to the WAL.
        newer = self.numbers("postgres", "show server_version_num")[0] >= 150_000
        strategy = "strategy file_copy" if newer else ""
        self.sql("postgres", f"create database {name} template {template} {strategy}")
        return name

    def drop(self, database: str) -> None:
        self.sql("postgres", f"drop database {database} with (force)")

    @contextmanager
    def open_transaction(self, database: str) -> Iterator[None]:
        """Holds a snapshot, as a report or a dump does. It affects no other database."""
        with child(self.psql(database), self.directory) as session:
            assert session.process.stdin is not None
            session.process.stdin.write("begin isolation level repeatable read; select 1;\n")
            session.process.stdin.flush()
            if not until(lambda: session.log.read_text() == "1\n", 30):
                raise BenchmarkError(f"cannot open a transaction: {session.log.read_text()}")
            yield
            session.check()


def postgres_programs() -> Path:
    if initdb := shutil.which("initdb"):
        return Path(initdb).resolve().parent
    installed = list(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    if not installed:
        raise BenchmarkError("initdb was not found. Hint: install PostgreSQL, or add it to PATH")
    return max(installed, key=lambda path: float(path.parent.parent.name)).parent


@contextmanager
def postgres() -> Iterator[Postgres]:
    programs = postgres_programs()
    # PostgreSQL does not run as root.
    owner: dict[str, Any] = {"user": "postgres", "group": "postgres"} if os.getuid() == 0 else {}
    with tempfile.TemporaryDirectory(prefix="outbox-bench-") as name:
        directory = Path(name)
        if owner:
            shutil.chown(directory, **owner)
        data = ["-D", str(directory / "data")]
        options = ["-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync"]
        run([programs / "initdb", *data, *options], cwd=directory, **owner)
        port = free_port()
        address = ["listen_addresses=127.0.0.1", f"port={port}", "unix_socket_directories="]
        command: Command = [programs / "postgres", *data, *(f"--{s}" for s in address + SETTINGS)]
        with child(command, directory, signal.SIGQUIT, **owner) as server:
            ready: Command = [programs / "pg_isready", "-q", "-h", "127.0.0.1", "-p", str(port)]
            if not until(lambda: subprocess.run(ready, env=ENVIRONMENT).returncode == 0, 60):
                raise BenchmarkError(f"PostgreSQL did not start:\n{server.log.read_text()}")
            yield Postgres(programs, port, directory)


class MySql:
    def __init__(self, mysqld: Path, port: int) -> None:
        self.port = port
        login = ["-h", "127.0.0.1", "-P", str(port), "-u", "root"]
        self.client: Command = [mysqld.with_name("mysql"), "--no-defaults", "-BN", *login]

    def url(self, database: str) -> str:
        return f"mysql://root@127.0.0.1:{self.port}/{database}"

    def sql(self, database: str, script: str) -> str:
        return run([*self.client, database], input=script)

    def numbers(self, database: str, query: str) -> list[float]:
        return [float(value) for value in self.sql(database, query).split()]


@contextmanager
def mysql(mysqld: Path) -> Iterator[MySql]:
    """By default, MySQL syncs its redo log and its binary log at each commit."""
    with tempfile.TemporaryDirectory(prefix="outbox-bench-") as name:
        port = free_port()
        settings = [f"datadir={name}/data", f"socket={name}/socket", "innodb-buffer-pool-size=1G"]
        settings += ["bind-address=127.0.0.1", f"port={port}", "mysqlx=OFF"]
        settings += ["user=root"] if os.getuid() == 0 else []
        command: Command = [mysqld, "--no-defaults", *(f"--{s}" for s in settings)]
        run([*command, "--initialize-insecure"])
        with child(command, Path(name), signal.SIGKILL) as server:
            if not until(lambda: "ready for connections" in server.log.read_text(), 60):
                raise BenchmarkError(f"MySQL did not start:\n{server.log.read_text()}")
            yield MySql(mysqld, port)

"""A database of each kind, as a service writes to it and as the test reads it."""

import json
import re
import sqlite3
import subprocess
import threading
import uuid
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar
from urllib.parse import urlsplit

import psycopg
import pymysql

from ledger import Message
from product import TIMEOUT, Outbox
from support import Wrong, variable

Rows = list[tuple[Any, ...]]
EFFECT = """create table effect (n {serial}, id text, label text, store text, topic text,
            message_key {bytes}, payload {bytes})"""
EVENTS = "create table events (id {serial}, topic text, subject text, label text, body {text})"
# Every tenant numbers its rows from 1, so only the store tells the derived ids apart.
CAPTURE = (
    *("capture", "events", "--id", "id", "--topic", "{topic}", "--key", "subject"),
    *("--header", "label={label}", "--payload", "body", "--content-type", "application/json"),
)


@dataclass(frozen=True)
class Call:
    """`enqueue`, `capture`, `enqueue_once`, `set_timer` or `cancel_timer`."""

    call: str
    message: Message | None = None
    # The dedup key and its window, or the timer's name and its delay.
    name: str = ""
    seconds: float = 0
    max_wait: float | None = None

    def fields(self) -> dict[str, Any]:
        if not (m := self.message):
            return dict(vars(self))
        message = {"topic": m.topic, "key": m.key, "headers": m.headers, "payload": m.payload}
        return vars(self) | {"message": message}


def as_text(value: Any) -> str:
    return value.decode() if isinstance(value, bytes) else str(value)


class Database(ABC):
    """Statements write `outbox.NAME` for the outbox's tables, and `%s` for parameters."""

    url: str
    has_queue = True

    @abstractmethod
    def sql(self, statement: str, *parameters: Any) -> Rows: ...

    @abstractmethod
    def transaction(self, calls: Sequence[Call], commit: bool = True) -> list[Any]:
        """Returns what each call returned."""

    @abstractmethod
    def drop(self) -> None: ...

    def id_parameter(self, id: str) -> Any:
        return uuid.UUID(id).bytes

    def count(self, table: str) -> int:
        return int(self.sql(f"select count(*) from {table}")[0][0])

    def repeated_letters(self) -> int:
        """An inbox without the SQL functions dead-letters each of the broker's duplicates."""
        repeated = "select count(*) - count(distinct message_id) from outbox.inbox_dead"
        return 0 if self.has_queue else int(self.sql(repeated)[0][0])

    def labels(self, table: str) -> set[str]:
        """The messages whose payloads are in one of the outbox's tables."""
        heads = self.sql(f"select substr(payload, 1, 60) from outbox.{table}")
        return {label for (head,) in heads for label in re.findall('l": "(.*?)"', as_text(head))}


class Server(Database):
    """A database that services call in SQL."""

    connection: Any
    statements: ClassVar[dict[str, str]]

    def transaction(self, calls: Sequence[Call], commit: bool = True) -> list[Any]:
        self.sql("begin")
        results = [self.perform(call) for call in calls]
        self.sql("commit" if commit else "rollback")
        return results

    def perform(self, call: Call) -> Any:
        fields = call.fields()
        if m := call.message:
            fields = fields | fields["message"] | {"label": m.label, "bytes": m.payload.encode()}
            fields["headers"] = json.dumps(m.headers)
        capture = "insert into events (topic, subject, label, body) values (%(topic)s, %(key)s,"
        statements = self.statements | {"capture": f"{capture} %(label)s, %(payload)s)"}
        del fields["message"]
        rows = self.execute(statements[call.call], fields)
        return rows[0][0] if rows else None

    def sql(self, statement: str, *parameters: Any) -> Rows:
        return self.execute(statement, parameters or None)

    def execute(self, statement: str, parameters: Any) -> Rows:
        with self.connection.cursor() as cursor:
            cursor.execute(statement, parameters)
            return list(cursor.fetchall()) if cursor.description else []


class Postgres(Server):
    """A clone of a template, as docs/guides/many-databases.md creates tenants."""

    statements = {
        "enqueue": """select outbox.enqueue_bytes(%(topic)s, %(bytes)s, null, %(key)s,
                      %(headers)s::jsonb)""",
        "enqueue_once": """select outbox.enqueue_once_bytes(%(name)s,
                      make_interval(secs => %(seconds)s), %(topic)s, %(bytes)s, null,
                      key => %(key)s, headers => %(headers)s::jsonb)""",
        "set_timer": """select outbox.set_timer_bytes(%(name)s, %(topic)s, %(bytes)s, null,
                      delay => make_interval(secs => %(seconds)s),
                      max_wait => make_interval(secs => %(max_wait)s),
                      key => %(key)s, headers => %(headers)s::jsonb)""",
        "cancel_timer": "select outbox.cancel_timer(%(name)s)",
    }
    _lock = threading.Lock()
    _templates: ClassVar[dict[str, str]] = {}
    _created: ClassVar[list[str]] = []

    def __init__(self, outbox: Outbox, name: str, role: str, pooler: int | None) -> None:
        self.name, self.url = name, self.url_of(name, pooler)
        self.on_server(f"create database {name} template {self.template(outbox, role)}")
        self.connection = psycopg.connect(self.url, autocommit=True, prepare_threshold=None)

    @staticmethod
    def url_of(database: str, pooler: int | None = None) -> str:
        url = urlsplit(variable("OUTBOX_TEST_POSTGRES_URL"))._replace(path=f"/{database}")
        login = url.netloc.rpartition("@")[0]
        return (url._replace(netloc=f"{login}@127.0.0.1:{pooler}") if pooler else url).geturl()

    @staticmethod
    def on_server(statement: str, database: str | None = None) -> None:
        url = Postgres.url_of(database) if database else variable("OUTBOX_TEST_POSTGRES_URL")
        with psycopg.connect(url, autocommit=True) as server:
            server.execute(statement)

    @classmethod
    def template(cls, outbox: Outbox, role: str) -> str:
        with cls._lock:
            if role not in cls._templates:
                name = f"pairs_{uuid.uuid4().hex[:12]}"
                cls.on_server(f"create database {name} template template0")
                cls._created.append(name)
                types = {"serial": "bigserial primary key", "bytes": "bytea", "text": "text"}
                cls.on_server(f"{EFFECT}; {EVENTS}".format(**types), name)
                install(outbox, cls.url_of(name), role)
                cls._templates[role] = name
            return cls._templates[role]

    @classmethod
    def drop_templates(cls) -> None:
        cls._templates.clear()
        while cls._created:
            cls.on_server(f"drop database {cls._created.pop()} with (force)")

    def id_parameter(self, id: str) -> Any:
        return uuid.UUID(id)

    def drop(self) -> None:
        self.connection.close()
        self.on_server(f"drop database {self.name} with (force)")


class MySql(Server):
    statements = {
        "enqueue": """call outbox.enqueue_bytes(%(topic)s, %(payload)s, null, %(key)s, %(headers)s,
                      null, null, null)""",
        "enqueue_once": """call outbox.enqueue_once(%(name)s, %(seconds)s, %(topic)s, %(payload)s,
                      null, %(key)s, %(headers)s, null, null, null)""",
        "set_timer": """call outbox.set_timer(%(name)s, %(topic)s, %(payload)s, null, null,
                      %(seconds)s, null, null, %(max_wait)s, %(key)s, %(headers)s, null)""",
        "cancel_timer": "call outbox.cancel_timer(%(name)s)",
    }

    def __init__(self, outbox: Outbox, name: str, role: str) -> None:
        server = urlsplit(variable("OUTBOX_TEST_MYSQL_URL"))
        self.name, self.url = name, self.url_of(name)
        self.connection = pymysql.connect(
            host=server.hostname,
            port=server.port or 3306,
            user=server.username,
            password=server.password or "",
            autocommit=True,
            ssl_disabled=True,
        )
        self.sql(f"create database {name}")
        try:
            self.connection.select_db(name)
            for table in (EFFECT, EVENTS):
                serial = "bigint auto_increment primary key"
                self.sql(table.format(serial=serial, bytes="longblob", text="longtext"))
            install(outbox, self.url, role)
        except BaseException:
            self.drop()
            raise

    @staticmethod
    def url_of(database: str) -> str:
        return urlsplit(variable("OUTBOX_TEST_MYSQL_URL"))._replace(path=f"/{database}").geturl()

    def execute(self, statement: str, parameters: Any) -> Rows:
        return super().execute(statement.replace("outbox.", "outbox_"), parameters)

    def drop(self) -> None:
        self.sql(f"drop database {self.name}")
        for role in ("writer", "reader", "relay", "operator"):
            self.sql(f"drop role if exists {self.name}_outbox_{role}")
        self.connection.close()


class Sqlite(Database):
    """Its service is a Rust process, because SQLite has no SQL functions."""

    has_queue = False

    def __init__(self, outbox: Outbox, name: str) -> None:
        path = outbox.directory / f"{name}.db"
        self.url = f"sqlite:{path}"
        install(outbox, self.url, "store")
        self.connection = sqlite3.connect(path, timeout=TIMEOUT, isolation_level=None)
        self.sql(EFFECT.format(serial="integer primary key autoincrement", bytes="blob"))
        command = [variable("OUTBOX_TEST_SERVICE"), "service", "writer", str(path)]
        pipe = subprocess.PIPE
        self.writer = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)

    def sql(self, statement: str, *parameters: Any) -> Rows:
        statement = statement.replace("outbox.", "outbox_").replace("%s", "?")
        return self.connection.execute(statement, parameters).fetchall()

    def transaction(self, calls: Sequence[Call], commit: bool = True) -> list[Any]:
        assert self.writer.stdin and self.writer.stdout
        request = {"calls": [call.fields() for call in calls], "commit": commit}
        print(json.dumps(request), file=self.writer.stdin, flush=True)
        if not (response := self.writer.stdout.readline()):
            raise Wrong(f"the service cannot write: {self.writer.communicate()[1]}")
        return list(json.loads(response))

    def drop(self) -> None:
        with self.writer:
            self.writer.kill()
        self.connection.close()


def install(outbox: Outbox, url: str, role: str) -> None:
    """`role` is `store`, `captured` for a store with a captured table, or `inbox`."""
    # Release 1.0.0 installs an inbox only together with an outbox.
    usage = [outbox.binary, "migrate", "--help"]
    is_alone = role == "inbox" and b"--inbox" in subprocess.check_output(usage)
    outbox.run("migrate", *["--inbox"] * is_alone, "--store", url)
    if role == "captured":
        outbox.run(*CAPTURE, "--store", url)

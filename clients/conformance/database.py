"""A database of its own for one test."""

import copy
import json
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pymysql

from support import outbox, unique, variable

GATE = 1


def url(database, login=None):
    server = urlsplit(variable("OUTBOX_TEST_POSTGRES_URL"))
    netloc = f"{login}:{login}@{server.hostname}:{server.port}" if login else server.netloc
    return server._replace(netloc=netloc, path=f"/{database}").geturl()


def as_superuser(statement):
    with psycopg.connect(variable("OUTBOX_TEST_POSTGRES_URL"), autocommit=True) as connection:
        connection.execute(statement)


class Queries:
    """What scenarios ask of any database. They write `outbox.NAME` for the outbox's tables."""

    def value(self, query, *parameters):
        return self.execute(query, *parameters).fetchone()[0]

    def session(self):
        """The same database on a new connection."""
        other = copy.copy(self)
        other.connection = self.connect()
        return other

    def enqueue(self, topic, one):
        """Writes a record to the outbox, as a service would."""
        headers = json.dumps(one.headers)
        self.execute(self.ENQUEUE, topic, one.payload, one.key, headers, str(one.id))

    def count(self, table):
        return self.value(f"select count(*) from outbox.{table}")

    def applied(self):
        return self.value("select count(*) from effect")

    def is_handler_at_gate(self):
        return self.sessions(self.AT_GATE) > 0

    def by_key(self):
        """The field `n` of each key's applied messages, in the order of their effects."""
        numbers = {}
        for key, n in self.execute("select e.key, n from effect e order by position"):
            numbers.setdefault(key.decode(), []).append(n)
        return numbers


class Database(Queries):
    """PostgreSQL."""

    SLEEP = "select pg_sleep(3600)"
    DISCONNECT = "select pg_terminate_backend(pg_backend_pid())"
    OUT_OF_RESOURCES = "do $$ begin raise sqlstate '53400'; end $$"
    ENQUEUE = "select outbox.enqueue_bytes(%s, %s, null, %s, %s::jsonb, id => %s::uuid)"
    CALL = "select * from"
    AT_GATE = "wait_event = 'advisory'"
    ASLEEP = "wait_event = 'PgSleep'"

    def __init__(self, template="template0", login=None):
        self.name = unique("clients")
        as_superuser(f"create database {self.name} template {template}")
        self.url = url(self.name)
        self.consumer_url = url(self.name, login)
        self.connection = self.connect()

    def connect(self):
        return psycopg.connect(self.url, autocommit=True)

    def create_effects(self):
        self.execute(Path(__file__).with_name("effects.sql").read_text())

    def execute(self, statement, *parameters):
        return self.connection.execute(statement, parameters or None)

    def close_gate(self):
        self.execute("select pg_advisory_lock(%s)", GATE)

    def open_gate(self):
        self.execute("select pg_advisory_unlock(%s)", GATE)

    def sessions(self, condition="true"):
        """Counts the other connections to this database."""
        return self.value(
            "select count(*) from pg_stat_activity where datname = current_database()"
            f" and backend_type = 'client backend' and pid <> pg_backend_pid() and {condition}"
        )

    def revoke_privileges(self):
        self.execute("revoke execute on all functions in schema outbox from outbox_writer")

    def drop(self):
        self.connection.close()
        as_superuser(f"drop database {self.name} with (force)")


class MySql(Queries):
    SLEEP = "do sleep(3600)"
    DISCONNECT = "kill connection_id()"
    OUT_OF_RESOURCES = "signal sqlstate 'HY000' set mysql_errno = 1040"
    ENQUEUE = "call outbox.enqueue_bytes(%s, %s, null, %s, %s, null, null, %s)"
    CALL = "call"
    AT_GATE = "state = 'User lock'"
    ASLEEP = "state = 'User sleep'"

    def __init__(self):
        self.name = unique("c")
        server = urlsplit(variable("OUTBOX_TEST_MYSQL_URL"))
        self.url = server._replace(path=f"/{self.name}").geturl()
        self.consumer_url = f"mysql://{self.name}@{server.hostname}:{server.port}/{self.name}"
        with self.connect(has_database=False) as connection:
            connection.cursor().execute(f"create database {self.name}")
        self.connection = self.connect()
        outbox("migrate", "--store", self.url)
        self.writer = f"{self.name}_outbox_writer"
        self.execute(f"create user {self.name}")
        self.execute(f"grant {self.writer} to {self.name}")
        is_mariadb = "MariaDB" in self.value("select version()")
        self.execute(f"set default role {self.writer} {'for' if is_mariadb else 'to'} {self.name}")
        self.create_effects()

    def connect(self, has_database=True):
        server = urlsplit(self.url)
        return pymysql.connect(
            host=server.hostname,
            port=server.port,
            user=server.username,
            password=server.password or "",
            database=self.name if has_database else None,
            autocommit=True,
        )

    def create_effects(self):
        for statement in Path(__file__).with_name("effects.mysql.sql").read_text().split("\n\n"):
            self.execute(statement)
        self.execute(f"grant execute on function apply to {self.name}")
        self.execute(f"grant insert on effect to {self.name}")

    def execute(self, statement, *parameters):
        cursor = self.connection.cursor()
        cursor.execute(statement.replace("outbox.", "outbox_"), parameters or None)
        return cursor

    def close_gate(self):
        self.execute("do get_lock(database(), 0)")

    def open_gate(self):
        self.execute("do release_lock(database())")

    def sessions(self, condition="true"):
        return self.value(
            "select count(*) from information_schema.processlist"
            f" where db = database() and id <> connection_id() and {condition}"
        )

    def revoke_privileges(self):
        self.execute(f"revoke {self.writer} from {self.name}")

    def drop(self):
        others = "select id from information_schema.processlist where user = %s"
        for (session,) in self.execute(others, self.name).fetchall():
            try:
                self.execute(f"kill {session}")
            except pymysql.OperationalError as error:
                if error.args[0] != pymysql.constants.ER.NO_SUCH_THREAD:
                    raise
        self.execute(f"drop database {self.name}")
        self.execute(f"drop user {self.name}")
        for role in ("writer", "reader", "relay", "operator"):
            self.execute(f"drop role {self.name}_outbox_{role}")
        self.connection.close()

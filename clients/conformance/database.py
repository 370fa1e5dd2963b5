"""A database of its own for one test."""

from urllib.parse import urlsplit

import psycopg

from support import unique, variable

GATE = 1


def url(database, login=None):
    server = urlsplit(variable("OUTBOX_TEST_POSTGRES_URL"))
    netloc = f"{login}:{login}@{server.hostname}:{server.port}" if login else server.netloc
    return server._replace(netloc=netloc, path=f"/{database}").geturl()


def as_superuser(statement):
    with psycopg.connect(variable("OUTBOX_TEST_POSTGRES_URL"), autocommit=True) as connection:
        connection.execute(statement)


class Database:
    def __init__(self, template="template0"):
        self.name = unique("clients")
        as_superuser(f"create database {self.name} template {template}")
        self.url = url(self.name)
        self.connection = psycopg.connect(self.url, autocommit=True)

    def execute(self, statement, *parameters):
        return self.connection.execute(statement, parameters or None)

    def value(self, query, *parameters):
        return self.execute(query, *parameters).fetchone()[0]

    def applied(self):
        return self.value("select count(*) from effect")

    def by_key(self):
        """The field `n` of each key's applied messages, in the order of their effects."""
        rows = self.execute("select key, array_agg(n order by position) from effect group by key")
        return {key.decode(): numbers for key, numbers in rows}

    def close_gate(self):
        self.execute("select pg_advisory_lock(%s)", GATE)

    def open_gate(self):
        self.execute("select pg_advisory_unlock(%s)", GATE)

    def is_handler_at_gate(self):
        return self.value(
            "select count(*) > 0 from pg_stat_activity"
            " where datname = current_database() and wait_event = 'advisory'"
        )

    def drop(self):
        self.connection.close()
        as_superuser(f"drop database {self.name} with (force)")

"""A consumer names an exhausted pool, and bounds a delay that cannot be meant."""

# ruff: noqa: F811 (imported fixtures)

import threading
from datetime import timedelta

import django
import pytest
import sqlalchemy
from django.db import Error, connections
from memory import message
from psycopg.conninfo import conninfo_to_dict
from test_consumer import INSERT, consume, database  # noqa: F401

from commitsend.consumer import Database, RetryAfter, _pool, cancellation

EXHAUSTED = "the connection pool is exhausted: all 2 connections"


@pytest.mark.parametrize(("pool_timeout", "logged_after"), [(0.01, 3600), (3600, 0)])
def test_exhausted_pool_is_named(url, consume, caplog, monkeypatch, pool_timeout, logged_after):
    def handler(received, tx):
        named.wait()

    def until(source):
        if EXHAUSTED in caplog.text:
            named.set()
        return source.is_acknowledged()

    monkeypatch.setattr(_pool, "WAIT_SECONDS", logged_after)
    named, pool = (
        threading.Event(),
        {"pool_size": 1, "max_overflow": 1, "pool_timeout": pool_timeout},
    )
    engine = sqlalchemy.create_engine(
        "postgresql+psycopg://", connect_args=conninfo_to_dict(url), **pool
    )
    consume(Database.sqlalchemy(engine), [message(), message()], handler, until, workers=2)
    engine.dispose()
    assert "needs 3 connections (workers + 1), and the connection pool has 2" in caplog.text
    assert "database unavailable" not in caplog.text


@pytest.fixture
def pooled(django_databases, monkeypatch):
    """The alias of a database with a pool of two connections. Django has pools from 5.1 on."""
    default, has_pool = connections.settings["default"], django.VERSION >= (5, 1)
    options = {**default["OPTIONS"], **({"pool": {"min_size": 2}} if has_pool else {})}
    monkeypatch.setitem(connections.settings, "pooled", {**default, "OPTIONS": options})
    yield "pooled"
    if has_pool:
        connections["pooled"].close_pool()
    del connections["pooled"]


def test_django_handler_that_times_out_is_cancelled_and_loses_its_connection(
    pooled, consume, effects
):
    def handler(received, tx):
        if received.topic == "slow":
            started.set()
            cancellation().wait()
            replaced.wait()
        try:
            tx.cursor().execute(INSERT.format(received.topic))
        except Error:
            rejected.append(received.topic)

    def until(source):
        if started.is_set() and not sessions:
            sessions.append(source.engine._sessions["worker-0"])
            sessions[0]._deadline = 0
        if source.is_acknowledged():
            replaced.set()
        return sessions and sessions[0].ended

    started, replaced, sessions, rejected = threading.Event(), threading.Event(), [], []
    messages = [message(topic=topic, key=b"k") for topic in ("slow", "next")]
    consume(Database.django(pooled), messages, handler, until, workers=1, max_attempts=1)
    assert (effects(), rejected) == (["next"], ["slow"])


def test_longest_durations_do_not_overflow(database, consume, observer, name, caplog):
    def handler(received, tx):
        raise errors[received.json()]

    errors = [RetryAfter(timedelta(days=2)), RetryAfter(timedelta.max), KeyError()]
    options = "initial_backoff max_backoff handler_timeout report_interval inbox_retention"
    longest = dict.fromkeys(options.split(), timedelta.max)
    messages = [message(b"%d" % n) for n in range(3)]
    consume(database, messages, handler, lambda source: source.is_acknowledged(), **longest)
    sql = """select extract(day from due_at - now()) > 365 from outbox.inbox_deferred
        where consumer = %s order by "offset" """
    assert observer.execute(sql, [name]).fetchall() == [(False,), (True,), (True,)]
    assert "to wait 2.0 days" in caplog.text
    assert "waits max_backoff instead" in caplog.text
    assert "cannot" not in caplog.text

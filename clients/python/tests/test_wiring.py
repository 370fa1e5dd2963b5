"""A consumer starts and stops with its application, and takes the application's sessions."""

# ruff: noqa: F811 (imported fixtures)

import asyncio
import socket
from typing import Any

import pytest
from applications import Effect
from memory import done, message
from sqlalchemy import Engine, orm
from test_consumer import consume  # noqa: F401

from commitsend.consumer import (
    AsyncConsumer,
    AsyncDatabase,
    Consumer,
    ConsumerError,
    Database,
    Health,
    ReceivedMessage,
)


def test_consumer_runs_in_each_block(url: str, name: str) -> None:
    consumer = Consumer(name, print, database=Database.psycopg(url))
    for _ in range(2):
        with consumer:
            assert consumer.health() is not Health.STOPPED
            with pytest.raises(RuntimeError, match="already running"):
                consumer.__enter__()
        assert consumer.health() is Health.STOPPED


def test_missing_schema_fails_the_applications_start(
    empty_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("commitsend.consumer._background.PROBE_SECONDS", 120)
    with pytest.raises(ConsumerError, match="Hint:"):
        Consumer("c", print, database=Database.psycopg(empty_url)).__enter__()
    with pytest.raises(ConsumerError, match="Hint:"):
        asyncio.run(
            AsyncConsumer("c", done, database=AsyncDatabase.psycopg(empty_url)).__aenter__()
        )


def test_application_starts_during_an_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("commitsend.consumer._background.PROBE_SECONDS", 120)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        database = Database.psycopg(f"postgres://127.0.0.1:{closed.getsockname()[1]}")
        with Consumer("c", print, database=database) as consumer:
            assert consumer.health() is Health.DATABASE_UNAVAILABLE


def test_session_that_chooses_its_engine_writes_once(
    engine: Engine, consume: Any, effects: Any
) -> None:
    class RoutingSession(orm.Session):
        def get_bind(self, *_: object, **__: object) -> Engine:
            return engine

    def handler(received: ReceivedMessage, tx: orm.Session) -> None:
        tx.add(Effect(note=str(received.attempt)))
        tx.commit()
        assert received.attempt == 2

    sessions = orm.sessionmaker(engine, class_=RoutingSession, autobegin=False)
    consume(Database.sqlalchemy(sessions), [message()], handler)
    assert effects() == ["2"]


def test_factory_without_one_engine_is_rejected(engine: Engine) -> None:
    with pytest.raises(TypeError, match=r"Hint: .*if its bind is one"):
        Database.sqlalchemy(orm.sessionmaker())
    with pytest.raises(ValueError, match="binds is not supported"):
        Database.sqlalchemy(orm.sessionmaker(engine, binds={Effect: engine}))

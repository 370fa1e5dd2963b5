"""Runs either consumer on a list of messages instead of a broker."""

import asyncio
import inspect
import time
from contextlib import suppress
from datetime import timedelta
from uuid import uuid4

from commitsend.consumer import AsyncConsumer, AsyncDatabase, Consumer, ReceivedMessage
from commitsend.consumer._engine import Engine
from commitsend.consumer._job import Job

MILLISECOND = timedelta(milliseconds=1)
WAITING = 7


def message(payload=b"1", **fields):
    return ReceivedMessage(**{"id": uuid4(), "topic": "t", "payload": payload, **fields})


async def done(result):
    return await result if inspect.isawaitable(result) else result


def blocking(function):
    """Lets a blocking consumer run an `async def` that never suspends."""

    def run(*arguments):
        with suppress(StopIteration):
            function(*arguments).send(None)

    return run if inspect.iscoroutinefunction(function) else function


class MemorySource:
    """Stops the consumer when `until(self)` is true."""

    def __init__(self, name, database, messages, until, **options):
        self.messages, self.until, self.acknowledged = messages, until, []
        self.is_async = isinstance(database, AsyncDatabase)
        defaults = {
            "max_attempts": 2,
            "initial_backoff": MILLISECOND,
            "shutdown_timeout": timedelta(minutes=2),
        }
        if not self.is_async:
            options = {option: blocking(value) for option, value in options.items()}
        self.consumer = (AsyncConsumer if self.is_async else Consumer)(
            name, broker="kafka://127.0.0.1", database=database, **(defaults | options)
        )
        self.consumer._run = self._run

    def run(self):
        if self.is_async:
            asyncio.run(self.consumer.run())
        else:
            self.consumer.run()
        return self

    def is_acknowledged(self):
        return len(self.acknowledged) == len(self.messages)

    def _run(self, runtime):
        consumer = self.consumer
        self.deadline = time.monotonic() + 120
        self.engine = Engine(consumer._settings, runtime, consumer._new_link, consumer._state)
        self.engine.run(self._open)

    def _open(self, feed):
        self.feed = feed
        return self

    def poll(self):
        self.close()
        assert time.monotonic() < self.deadline
        state = self.feed.state
        if not state.fetched and self.feed.may_subscribe():
            self.feed.scheduler.add(Job(each, 0, n) for n, each in enumerate(self.messages))
            state.waiting, state.fetched = WAITING, True
        if state.fetched and self.until(self):
            self.consumer.stop()
        time.sleep(0.005)

    def close(self):
        self.acknowledged += [job.offset for job in self.feed.scheduler.take_finished()]

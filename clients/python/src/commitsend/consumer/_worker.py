"""Applies messages, retries them and records dead letters."""

import json
import random
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from .. import _mysql
from .._drivers import sync_driver
from .._envelope import TOMBSTONE
from .._errors import NoTransactionError, is_setup_error, sqlstate
from .._inbox import AsyncHandlerError, accept, run_handler
from .._sql import Query
from .._tracing import trace_context
from ._database import Link
from ._errors import ConsumerError, Permanent, UnavailableError, describe, log
from ._received import ReceivedMessage
from ._scheduler import Job, Scheduler

_DEAD_LETTER = """
select {schema}.dead_letter(
    cast({} as text), cast({} as text)::uuid, cast({} as text), cast({} as integer),
    cast({} as bigint), cast({} as bytea), cast({} as bytea), cast({} as text),
    cast({} as text)::jsonb, cast({} as integer), cast({} as text))::text
"""
_UNTRANSLATABLE = "22P05"
_TOPIC_MAX = 255  # The topic is part of an index entry, whose size is limited.
_ERROR_MAX = 4000


def backoff(failures: int, initial: float, maximum: float) -> float:
    """Returns the seconds to wait after N consecutive failures: doubling, with jitter."""
    return min(initial * 2.0 ** min(failures - 1, 64), maximum) * random.uniform(0.75, 1)


@dataclass(frozen=True)
class Policy:
    consumer: str
    schema: str
    handler: Callable[[ReceivedMessage, Any], object]
    max_attempts: int
    initial_backoff: float
    max_backoff: float


class Worker:
    def __init__(self, policy: Policy, scheduler: Scheduler, link: Link[Any]) -> None:
        self._policy = policy
        self._scheduler = scheduler
        self._link = link

    def run(self) -> None:
        """Works until the scheduler is closed. Raises `ConsumerError` if the setup is wrong."""
        outages = 0
        while job := self._scheduler.take():
            try:
                self._process(job)
                outages = 0
            except Exception as error:
                # The handler's own failures do not get here, so no attempt is used.
                if _is_fatal(error):
                    raise ConsumerError(
                        f'consumer "{self._policy.consumer}" stopped: {describe(error)}'
                    ) from error
                log.warning(
                    'consumer "%s": database unavailable, retrying: %s',
                    self._policy.consumer,
                    describe(error),
                )
                outages += 1
                self._scheduler.retry(job, 0)
                self._scheduler.closed.wait(backoff(outages, 0.1, 5))

    def _process(self, job: Job) -> None:
        policy = self._policy
        if job.error is None and (error := self._attempt(job)) is not None:
            job.attempts += 1
            log.warning(
                'consumer "%s": attempt %d of message %s failed',
                policy.consumer,
                job.attempts,
                job.message.id,
                exc_info=error,
            )
            if job.attempts < policy.max_attempts and not isinstance(error, Permanent):
                delay = backoff(job.attempts, policy.initial_backoff, policy.max_backoff)
                self._scheduler.retry(job, delay)
                return
            job.error = describe(error)
        if job.error is not None and not job.dropped:
            self._dead_letter(job, job.error)
        self._scheduler.finish(job)

    def _attempt(self, job: Job) -> BaseException | None:
        """Returns the error of a failed attempt. Raises errors that the handler did not cause."""
        policy = self._policy
        message = replace(job.message, attempt=job.attempts + 1)
        started = False
        try:
            with trace_context(message.headers), self._link.transaction() as tx:
                if accept(tx, policy.consumer, message.id, schema=policy.schema):
                    started = True
                    run_handler(tx, lambda: policy.handler(message, tx))
        except BaseException as error:  # `sys.exit()` in a handler must not end the worker.
            if not started or isinstance(error, UnavailableError | AsyncHandlerError):
                raise
            return error
        return None

    def _dead_letter(self, job: Job, error: str) -> None:
        try:
            self._store_dead_letter(job, error, "utf-8")
        except Exception as failure:
            if not isinstance(failure, UnicodeError) and sqlstate(failure) != _UNTRANSLATABLE:
                raise
            self._store_dead_letter(job, error, "ascii")  # The database is not in UTF-8.
        log.error(
            'consumer "%s": dead-lettered message %s: %s',
            self._policy.consumer,
            job.message.id,
            error,
        )

    def _store_dead_letter(self, job: Job, error: str, encoding: str) -> None:
        def clean(text: str) -> str:
            return text.replace("\0", "\ufffd").encode(encoding, "replace").decode()

        message = job.message
        headers = {clean(name): clean(value) for name, value in message.headers.items()}
        if message.tombstone:
            headers[TOMBSTONE] = "true"
        params = (
            self._policy.consumer,
            str(message.id),
            clean(message.topic[:_TOPIC_MAX]),
            job.partition,
            job.offset,
            message.key,
            message.payload,
            message.content_type and clean(message.content_type),
            json.dumps(headers),
            job.attempts,
            clean(error[:_ERROR_MAX]),
        )
        with self._link.transaction() as tx:
            driver = sync_driver(tx)
            if driver.mysql:
                driver.fetch(_mysql.call("dead_letter", *params))
            else:
                driver.fetch(Query(_DEAD_LETTER, params, self._policy.schema))


def _is_fatal(error: Exception) -> bool:
    if isinstance(error, UnavailableError):
        return False
    return isinstance(error, NoTransactionError | AsyncHandlerError) or is_setup_error(error)

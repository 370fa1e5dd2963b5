"""Reports a consumer's progress and prunes its inbox."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from .. import _mysql
from .._drivers import sync_driver
from .._sql import Query, Rows
from ._database import Link
from ._errors import describe, log
from ._scheduler import Scheduler

_REPORT = """
select {schema}.report_consumer(
    cast({} as text), cast({} as text)::timestamptz, cast({} as bigint), cast({} as text))::text
"""
_PRUNE = """
select {schema}.prune_inbox(
    cast({} as text), make_interval(secs => cast({} as float8)), cast({} as integer))
"""
_PRUNE_ROWS = 10_000
_PRUNE_SECONDS = 600


@dataclass(frozen=True)
class Maintenance:
    consumer: str
    schema: str
    instance: str
    interval: float
    retention: timedelta | None

    def run(self, scheduler: Scheduler, waiting: Callable[[], int | None], link: Link[Any]) -> None:
        """Works until the scheduler is closed. Failures are only logged."""
        report_at = prune_at = time.monotonic()
        while not scheduler.closed.is_set():
            if time.monotonic() >= report_at:
                oldest = scheduler.oldest()
                params = (self.consumer, oldest and oldest.isoformat(), waiting(), self.instance)
                self._run(
                    link,
                    "report progress",
                    Query(_REPORT, params, self.schema),
                    _mysql.call("report_consumer", *params, None, None),
                )
                report_at = time.monotonic() + self.interval
            if self.retention is not None and time.monotonic() >= prune_at:
                limits = (self.consumer, self.retention.total_seconds(), _PRUNE_ROWS)
                rows = self._run(
                    link,
                    "prune the inbox",
                    Query(_PRUNE, limits, self.schema),
                    _mysql.call("prune_inbox", *limits),
                )
                if rows and rows[0][0] == _PRUNE_ROWS:
                    continue
                prune_at = time.monotonic() + _PRUNE_SECONDS
            scheduler.closed.wait(report_at - time.monotonic())

    def _run(self, link: Link[Any], action: str, postgres: Query, mysql: Query) -> Rows:
        try:
            with link.transaction() as tx:
                driver = sync_driver(tx)
                return driver.fetch(mysql if driver.mysql else postgres)
        except Exception as error:
            log.warning('consumer "%s": cannot %s: %s', self.consumer, action, describe(error))
            return []

"""The consumer: its options, threads and shutdown."""

import inspect
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from datetime import timedelta
from typing import Any, TypeVar

from .._drivers import SyncConnection
from .._message import require_text
from ._database import Database, Link
from ._errors import log
from ._maintenance import Maintenance
from ._received import ReceivedMessage
from ._scheduler import Scheduler
from ._source import Source, Subscription
from ._url import parse_url
from ._worker import Policy, Worker

Tx = TypeVar("Tx", bound=SyncConnection)

_NAME_BYTES = 63
_PREFETCH_MAX = 65_535


class Consumer:
    """Runs `handler(message, tx)` for each message, in one transaction with the inbox.

    Args:
        name: The consumer's name in the inbox, and its Kafka consumer group.
        handler: Applies a message through `tx`. It runs on worker threads and must not commit.
        broker: A kafka://, kafkas://, amqp:// or amqps:// URL.
        source: Kafka topics or one RabbitMQ queue. RabbitMQ's default is the URL's `queue`.
        database: A `Database`, such as `Database.psycopg(url)`.
        workers: The number of messages applied at a time.
        max_attempts: The attempts before a message is dead-lettered.
        initial_backoff: The wait after the first failed attempt. It doubles after each one.
        max_backoff: The longest wait between attempts.
        max_pending: The number of unfinished messages at which fetching stops.
        id_header: A header with the message's UUID, such as "id" for Debezium's format.
        instance: This process's name in progress reports. The default is the host name.
        report_interval: The time between progress reports.
        inbox_retention: Prune inbox entries older than this. The default keeps them all.
        shutdown_timeout: How long a shutdown waits for running transactions.
        schema: The outbox schema. It does not apply to MySQL.
        client_config: Settings for librdkafka, or arguments for `pika.ConnectionParameters`.
    """

    def __init__(
        self,
        name: str,
        handler: Callable[[ReceivedMessage, Tx], object],
        *,
        broker: str,
        source: str | Sequence[str] = (),
        database: Database[Tx],
        workers: int = 4,
        max_attempts: int = 12,
        initial_backoff: timedelta = timedelta(seconds=1),
        max_backoff: timedelta = timedelta(minutes=5),
        max_pending: int = 1000,
        id_header: str | None = None,
        instance: str | None = None,
        report_interval: timedelta = timedelta(seconds=10),
        inbox_retention: timedelta | None = None,
        shutdown_timeout: timedelta = timedelta(seconds=10),
        schema: str = "outbox",
        client_config: Mapping[str, Any] | None = None,
    ) -> None:
        if not callable(handler) or inspect.iscoroutinefunction(handler):
            raise TypeError(
                "handler must be a blocking function. "
                "Hint: in an asyncio consumer of your own, use commitsend.aio.apply_once"
            )
        if not isinstance(database, Database):
            raise TypeError("database must be a Database, such as Database.psycopg(url)")
        if _count("max_pending", max_pending) > _PREFETCH_MAX:
            raise ValueError(f"max_pending must be at most {_PREFETCH_MAX}")
        if inbox_retention is not None:
            _seconds("inbox_retention", inbox_retention)
        if instance is None:
            instance = socket.gethostname().encode()[:_NAME_BYTES].decode(errors="ignore") or "-"
        self._policy = Policy(
            consumer=_name("name", name),
            schema=require_text("schema", schema),
            handler=handler,
            max_attempts=_count("max_attempts", max_attempts),
            initial_backoff=_seconds("initial_backoff", initial_backoff),
            max_backoff=_seconds("max_backoff", max_backoff),
        )
        self._maintenance = Maintenance(
            consumer=name,
            schema=schema,
            instance=_name("instance", instance),
            interval=_seconds("report_interval", report_interval),
            retention=inbox_retention,
        )
        self._subscription = Subscription(
            consumer=name,
            url=parse_url(require_text("broker", broker)),
            names=[source] if isinstance(source, str) else list(source),
            id_header=id_header,
            max_pending=max_pending,
            client_config=client_config or {},
        )
        self._new_link: Callable[[], Link[Any]] = database._link
        self._workers = _count("workers", workers)
        self._shutdown_timeout = _seconds("shutdown_timeout", shutdown_timeout)
        # Not an Event, because a signal handler must not take a lock.
        self._stopping = False
        self._failure: BaseException | None = None

    def run(self, *, handle_signals: bool = True) -> None:
        """Consumes until `stop` is called, then shuts down gracefully.

        Args:
            handle_signals: Stop on SIGTERM and SIGINT. This applies only on the main thread.

        Raises:
            ConsumerError: The schema or a privilege is missing, or Kafka reports a fatal error.
        """
        scheduler = Scheduler()
        with self._signals(handle_signals), closing(self._open_source(scheduler)) as source:
            threads = [
                self._start(f"worker-{n}", lambda link: Worker(self._policy, scheduler, link).run())
                for n in range(self._workers)
            ]
            threads.append(
                self._start(
                    "maintenance",
                    lambda link: self._maintenance.run(scheduler, lambda: source.waiting, link),
                )
            )
            try:
                while not self._stopping:
                    source.poll()
            finally:
                scheduler.close()
                self._drain(source, threads)
        if self._failure is not None:
            raise self._failure

    def stop(self) -> None:
        """Makes `run` return. Safe from any thread and from a signal handler. Does not wait."""
        self._stopping = True

    def _open_source(self, scheduler: Scheduler) -> Source:
        if self._subscription.url.scheme.startswith("kafka"):
            from ._kafka import KafkaSource

            return KafkaSource(self._subscription, scheduler)
        from ._rabbitmq import RabbitMQSource

        return RabbitMQSource(self._subscription, scheduler)

    def _start(self, name: str, work: Callable[[Link[Any]], None]) -> threading.Thread:
        def guarded() -> None:
            try:
                with closing(self._new_link()) as link:
                    work(link)
            except BaseException as error:
                self._failure = self._failure or error
                self.stop()

        # A daemon thread, so that a stuck handler cannot keep the process alive.
        thread = threading.Thread(target=guarded, name=f"commitsend-{name}", daemon=True)
        thread.start()
        return thread

    def _drain(self, source: Source, threads: list[threading.Thread]) -> None:
        deadline = time.monotonic() + self._shutdown_timeout
        while any(thread.is_alive() for thread in threads):
            if time.monotonic() >= deadline:
                log.warning(
                    'consumer "%s": transactions are still running after shutdown_timeout. '
                    "Their messages will be delivered again",
                    self._policy.consumer,
                )
                return
            source.poll()

    @contextmanager
    def _signals(self, enabled: bool) -> Iterator[None]:
        enabled = enabled and threading.current_thread() is threading.main_thread()
        numbers = (signal.SIGTERM, signal.SIGINT) if enabled else ()
        previous = {number: signal.signal(number, lambda *_: self.stop()) for number in numbers}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _name(option: str, value: str) -> str:
    if not 1 <= len(require_text(option, value).encode()) <= _NAME_BYTES:
        raise ValueError(f"{option} must be 1 to {_NAME_BYTES} bytes long")
    return value


def _count(option: str, value: object) -> int:
    if not isinstance(value, int) or value < 1:
        raise ValueError(f"{option} must be a positive integer, not {value!r}")
    return value


def _seconds(option: str, value: object) -> float:
    if not isinstance(value, timedelta) or value <= timedelta(0):
        raise ValueError(f"{option} must be a positive timedelta, not {value!r}")
    return value.total_seconds()

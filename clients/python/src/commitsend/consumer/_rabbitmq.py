"""Reads a RabbitMQ queue with pika."""

import base64
import ssl
import time
from contextlib import suppress
from hashlib import sha1
from queue import Empty, Queue
from typing import Any
from uuid import UUID, uuid4

import pika
from pika.spec import Basic, BasicProperties

from .._envelope import (
    AMQP_PREFIX,
    KEY_ENCODING,
    TOMBSTONE,
    open_envelope,
    parse_id,
    parse_uuid,
    text_headers,
    to_text,
)
from ._job import Deferral, Job
from ._received import ReceivedMessage, broker_time
from ._settings import backoff
from ._source import CHUNK, POLL_SECONDS, Feed, Subscription
from ._url import BrokerUrl

_MESSAGE_ID_NAMESPACE = UUID("3c1e0d62-7a4f-5b8e-9d17-52c8e06b41fa")
# A message that was delivered this often leaves the queue, before RabbitMQ's limit discards it.
_DELIVERIES_MAX = 5
# RabbitMQ does not report that there is nothing to read. A silence this long is taken for that.
_QUIET_SECONDS = 1
_CLOSING_QUEUE = "commitsend: a consumer is disconnecting"
_CLOSE_SECONDS = 5
_NUMBERS = ("heartbeat", "channel_max", "frame_max", "connection_timeout")
_TLS_FILES = ("ca", "cacertfile", "certificate", "certfile", "private_key", "keyfile")
_OTHER_OPTIONS = ("queue", "auth_mechanism", "verify", "server_name_indication")
_PUBLISHER_OPTIONS = ("exchange", "routing_key", "mandatory", "format")


def connection_parameters(subscription: Subscription) -> list[pika.ConnectionParameters]:
    """Returns pika's parameters for each host."""
    url, options = subscription.url, subscription.url.options
    url.check_options([*_NUMBERS, *_TLS_FILES, *_OTHER_OPTIONS, *_PUBLISHER_OPTIONS])
    for name in _NUMBERS:
        if not options.get(name, "0").isdecimal():
            raise ValueError(f"the broker URL option {name!r} must be a whole number")
    timeout = int(options.get("connection_timeout", 5000)) / 1000 / len(url.hosts)
    common: dict[str, Any] = {
        "virtual_host": url.path or "/",
        "heartbeat": int(options.get("heartbeat", 10)) or None,
        "socket_timeout": timeout,
        "stack_timeout": timeout,
        "client_properties": {"connection_name": subscription.consumer},
    }
    common |= {name: int(options[name]) for name in ("channel_max", "frame_max") if name in options}
    mechanism = options.get("auth_mechanism", "plain").lower()
    if mechanism == "external":
        common["credentials"] = pika.credentials.ExternalCredentials()
    elif mechanism != "plain":
        raise ValueError("the broker URL option 'auth_mechanism' must be plain or external")
    elif url.user is not None:
        common["credentials"] = pika.PlainCredentials(url.user, url.password)
    context = _tls_context(url)
    parameters = []
    for bracketed, port in url.hosts:
        host = bracketed.strip("[]")
        own: dict[str, Any] = {"host": host, "port": port or (5671 if context else 5672)}
        if context:
            name = options.get("server_name_indication", host)
            own["ssl_options"] = pika.SSLOptions(context, name)
        parameters.append(
            pika.ConnectionParameters(**{**common, **own, **subscription.client_config})
        )
    return parameters


def _tls_context(url: BrokerUrl) -> ssl.SSLContext | None:
    options = url.options
    if url.scheme != "amqps":
        if any(name in options for name in _TLS_FILES):
            raise ValueError("the broker URL has TLS options but no TLS. Hint: use amqps://")
        return None
    if options.get("verify", "verify_peer") != "verify_peer":
        raise ValueError("the broker URL option 'verify' must be verify_peer")
    try:
        context = ssl.create_default_context(cafile=options.get("ca") or options.get("cacertfile"))
        if certificate := options.get("certificate") or options.get("certfile"):
            key = options.get("private_key") or options.get("keyfile")
            context.load_cert_chain(certificate, key)
    except OSError as error:
        raise ValueError(f"cannot load the TLS files in the broker URL: {error}") from error
    return context


def _from_message_id(queue: str, value: str | bytes | None) -> UUID | None:
    # An empty message_id is no ID: every such message would be a duplicate of the first.
    if not value:
        return None
    if parse_uuid(text := to_text(value)) is not None:
        return parse_id(text)
    # A UUIDv5 of the bytes. Decoding would give different invalid values the same ID.
    name = f"{queue}\n".encode() + (value.encode() if isinstance(value, str) else value)
    digest = sha1(_MESSAGE_ID_NAMESPACE.bytes + name, usedforsecurity=False).digest()
    return UUID(bytes=digest[:16], version=5)


def to_message(
    queue: str, routing_key: object, properties: BasicProperties, body: bytes, id_header: str | None
) -> ReceivedMessage:
    """Converts a delivery, whatever it contains."""
    raw = list((properties.headers or {}).items())
    headers = text_headers(raw)
    # The relay sends these headers as properties.
    for name in ("priority", "reply_to", "correlation_id"):
        if (value := getattr(properties, name)) is not None:
            headers.setdefault(name.replace("_", "-"), to_text(value) or "")
    opened = open_envelope(headers, to_text(properties.content_type) or None, body, AMQP_PREFIX)
    found = (parse_id(headers.get(id_header)) if id_header else None) or opened.id
    key = None if opened.key is None else opened.key.encode(errors="replace")
    if key is not None and headers.get(KEY_ENCODING) == "base64":
        with suppress(ValueError):
            key = base64.b64decode(key, validate=True)
    return ReceivedMessage(
        id=found or _from_message_id(queue, properties.message_id) or uuid4(),
        topic=opened.topic or to_text(routing_key) or "",
        key=key,
        payload=opened.payload,
        content_type=opened.content_type,
        headers=opened.headers,
        raw_headers=raw,
        time=opened.time or broker_time(properties.timestamp),
        tombstone=headers.get(TOMBSTONE) == "true" and not opened.payload,
    )


class _Session:
    """One connection with its consumer. pika's own threads receive and send heartbeats."""

    def __init__(self, parameters: pika.ConnectionParameters, queue: str, prefetch: int) -> None:
        # The prefetch count bounds this queue and pika's own. Not a SimpleQueue: in CPython 3.11,
        # its `get` waits forever if a signal wakes it and the timeout passes before it resumes.
        self.deliveries: Queue[tuple[Any, ...]] = Queue()
        self.cancelled = False
        self.connection = pika.Connection(parameters, timeout=None, work_queue_maxsize=0)
        try:
            self.channel = self.connection.channel()
            self.channel.add_on_cancel_callback(self._on_cancel)
            self.channel.basic_qos(prefetch_count=prefetch)
            self.channel.basic_consume(queue, lambda _, *delivery: self.deliveries.put(delivery))
        except Exception:
            self.connection.abort()
            raise
        self.quiet_at = time.monotonic() + _QUIET_SECONDS

    def close(self) -> None:
        """Disconnects without cancelling the consumer, which pika's own `close` would do first.

        A cancellation activates the standby before our messages are requeued, so it would get later
        ones first. Looking up a missing queue has the server close the channel instead.
        """
        with suppress(Exception):
            self.channel.queue_declare(_CLOSING_QUEUE, passive=True, timeout=_CLOSE_SECONDS)
        self.connection.abort()

    def _on_cancel(self, _: object) -> None:
        self.cancelled = True


class RabbitMQSource:
    def __init__(self, subscription: Subscription, feed: Feed) -> None:
        names = subscription.names or [subscription.url.options.get("queue", "")]
        if len(names) != 1 or not names[0]:
            raise ValueError("source must be the name of one RabbitMQ queue")
        self._queue = names[0]
        self._subscription = subscription
        self._feed = feed
        self._scheduler = feed.scheduler
        self._state = feed.state
        self._hosts = connection_parameters(subscription)
        self._session: _Session | None = None
        self._tags: dict[Job, int] = {}
        self._failures = 0
        self._connect_at = 0.0

    def poll(self) -> None:
        try:
            if self._scheduler.paused and self._scheduler.is_idle():
                # Deliveries that wait in memory would run into RabbitMQ's consumer timeout.
                if self._session is not None:
                    self.close()
                    self._connect_at = time.monotonic() + backoff(1, 1)
                self._state.fetched = self._state.broker_available = True
                time.sleep(POLL_SECONDS)
            elif self._session is not None:
                self._acknowledge(self._session)
                self._receive(self._session)
            elif self._may_connect():
                host = self._hosts[self._failures % len(self._hosts)]
                self._session = _Session(host, self._queue, self._subscription.max_pending)
                self._failures = 0
                self._state.broker_available = True
            else:
                time.sleep(POLL_SECONDS)
        except Exception as error:  # pika's errors have no common base class.
            self._state.warn(f'cannot read RabbitMQ queue "{self._queue}", reconnecting: {error!r}')
            self._state.broker_available = False
            self._disconnect()
            self._failures += 1
            # The server needs a moment to requeue the old channel's messages at their positions.
            self._connect_at = time.monotonic() + backoff(self._failures, 1, 5)

    def close(self) -> None:
        if self._session is not None:
            with suppress(Exception):  # The broker delivers them again, and the inbox skips them.
                self._acknowledge(self._session)
        self._disconnect()

    def _may_connect(self) -> bool:
        if time.monotonic() < self._connect_at or self._scheduler.closed:
            return False
        return self._feed.may_subscribe() and not self._scheduler.paused

    def _disconnect(self) -> None:
        self._scheduler.drop(self._tags)
        self._tags.clear()
        if self._session is not None:
            self._session.close()
            self._session = None

    def _receive(self, session: _Session) -> None:
        if session.cancelled or not session.channel.is_open:
            raise ConnectionError("the channel was closed or the server cancelled the consumer")
        jobs: list[Job] = []
        with suppress(Empty):
            while len(jobs) < CHUNK:
                delivery = session.deliveries.get(timeout=0 if jobs else POLL_SECONDS)
                jobs.append(self._to_job(*delivery))
        self._scheduler.add(jobs)
        if jobs or time.monotonic() >= session.quiet_at:
            self._state.fetched = True

    def _to_job(self, method: Basic.Deliver, properties: BasicProperties, body: bytes) -> Job:
        id_header = self._subscription.id_header
        job = Job(to_message(self._queue, method.routing_key, properties, body, id_header))
        count = (properties.headers or {}).get("x-delivery-count")
        if isinstance(count, int) and count >= _DELIVERIES_MAX:
            job.deferral = Deferral()
        self._tags[job] = method.delivery_tag or 0
        return job

    def _acknowledge(self, session: _Session) -> None:
        for job in self._scheduler.take_finished():
            session.channel.basic_ack(self._tags.pop(job))

"""Reads Kafka with confluent-kafka."""

import threading
import time
from dataclasses import dataclass, field
from typing import Any
from uuid import UUID, uuid5

from confluent_kafka import (
    OFFSET_INVALID,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    TopicPartition,
)

from .._envelope import KAFKA_PREFIX, open_envelope, parse_id, text_headers
from ._errors import ConsumerError, describe
from ._job import Deferral, Job
from ._kafka_start import Key, StartAtEnd
from ._kafka_topics import Topics
from ._log import log
from ._received import ReceivedMessage, broker_time
from ._source import CHUNK, POLL_SECONDS, Feed, Subscription

_POSITION_NAMESPACE = UUID("8f1f53b4-91d3-5f7e-a1d2-6c1b7c0e42aa")
_PENDING_BYTES = 64 << 20
# Pausing discards what librdkafka has prefetched, so a short wait is cheaper.
_PAUSE_AFTER_SECONDS = 0.5
_CHUNK_BYTES = 1 << 20
_REQUEST_SECONDS = 10
_RECONNECT_SECONDS = 1
_DEFAULT_SESSION_MS = 45_000

_URL_OPTIONS = {
    "sasl_mechanism": "sasl.mechanism",
    "ca": "ssl.ca.location",
    "certificate": "ssl.certificate.location",
    "private_key": "ssl.key.location",
    "oauth_endpoint": "sasl.oauthbearer.token.endpoint.url",
    "oauth_client_id": "sasl.oauthbearer.client.id",
    "oauth_client_secret": "sasl.oauthbearer.client.secret",
    "oauth_scope": "sasl.oauthbearer.scope",
}
_PUBLISHER_OPTIONS = ("topic", "format", "compression", "positions")
# librdkafka commits stored offsets periodically, on revocation and on close.
_REQUIRED = {"enable.auto.commit": True, "enable.auto.offset.store": False}


def client_config(subscription: Subscription) -> dict[str, Any]:
    """Returns the configuration for librdkafka."""
    url, options = subscription.url, subscription.url.options
    url.check_options([*_URL_OPTIONS, *_PUBLISHER_OPTIONS, "tls"])
    if options.get("tls", "true") not in ("true", "false"):
        raise ValueError("the broker URL option 'tls' must be true or false")
    if reserved := sorted(_REQUIRED.keys() & subscription.client_config.keys()):
        raise ValueError(f"client_config must not set {reserved[0]}: the consumer manages offsets")
    tls = (
        url.scheme == "kafkas"
        or options.get("tls") == "true"
        or "ca" in options
        or "certificate" in options
    )
    config: dict[str, Any] = {
        "bootstrap.servers": ",".join(f"{host}:{port or 9092}" for host, port in url.hosts),
        "security.protocol": "ssl" if tls else "plaintext",
        "group.id": subscription.consumer,
        "auto.offset.reset": "earliest",
        "isolation.level": "read_committed",
        "allow.auto.create.topics": False,
        "auto.commit.interval.ms": 200,
        "enable.partition.eof": True,
        "topic.metadata.refresh.interval.ms": 10_000,  # to notice new topics and partitions
        "logger": log,
    }
    if url.user is not None or "sasl_mechanism" in options:
        config["security.protocol"] = "sasl_ssl" if tls else "sasl_plaintext"
        config["sasl.mechanism"] = "PLAIN"
    if url.user is not None:
        config |= {"sasl.username": url.user, "sasl.password": url.password}
    if "oauth_endpoint" in options:
        config["sasl.oauthbearer.method"] = "oidc"
    config |= {setting: options[name] for name, setting in _URL_OPTIONS.items() if name in options}
    return {**config, **subscription.client_config, **_REQUIRED}


def to_job(record: Message, id_header: str | None) -> Job:
    """Converts a Kafka record, whatever it contains."""
    topic, partition, offset = record.topic() or "", record.partition() or 0, record.offset() or 0
    error = None
    try:
        given = record.headers() or []
        raw = list(given.items() if isinstance(given, dict) else given)
    except UnicodeDecodeError, SystemError:
        # The message ID is among the headers, so the inbox could not detect a duplicate.
        raw, error = [], "confluent-kafka cannot read the headers: a name is not valid UTF-8"
    headers = text_headers(raw)
    own_id = parse_id(headers.get(id_header)) if id_header else None
    content_type = headers.pop("content-type", None)
    value = record.value()
    opened = open_envelope(headers, content_type, value or b"", KAFKA_PREFIX, topic)
    id, timestamp = own_id or opened.id, record.timestamp()[1]
    message = ReceivedMessage(
        id=id or uuid5(_POSITION_NAMESPACE, f"{topic}\n{partition}\n{offset}"),
        topic=topic,
        key=record.key(),
        payload=opened.payload,
        content_type=opened.content_type,
        headers=opened.headers,
        raw_headers=raw,
        time=opened.time or broker_time(timestamp / 1000),
        tombstone=value is None,
    )
    job = Job(message, partition, offset, position_time=None if id else timestamp)
    if error is not None:
        job.deferral = Deferral(error)
    return job


@dataclass(eq=False)
class _Partition:
    topic: str
    number: int
    # The size of each unfinished job, in the order of arrival.
    unfinished: dict[Job, int] = field(default_factory=dict)
    size: int = 0
    # The next offset to read. None if the group has no position yet.
    position: int | None = None
    # The records that the broker was last known to have beyond the position.
    unread: int = 0
    fetched: bool = False
    paused: bool = False

    def at(self, offset: int = -1) -> TopicPartition:
        return TopicPartition(self.topic, self.number, offset)

    def first_unfinished(self) -> int:
        first = next(iter(self.unfinished), None)
        return first.offset if first else self.position or 0


class KafkaSource:
    def __init__(self, subscription: Subscription, feed: Feed) -> None:
        if not subscription.names:
            raise ValueError("source is missing. Hint: pass a Kafka topic or a list of topics")
        self._subscription = subscription
        self._feed = feed
        self._scheduler = feed.scheduler
        self._state = feed.state
        self._subscribed = False
        # Partitions whose first unfinished offset may have changed.
        self._moved: set[_Partition] = set()
        self._partitions: dict[tuple[str | None, int | None], _Partition] = {}
        # Revoked partitions with unfinished jobs, which the current rebalance may return.
        self._suspended: dict[tuple[str | None, int | None], _Partition] = {}
        self._check_suspended_at = 0.0
        self._must_rejoin = False
        # When the buffer was found full, and the scheduler's progress by then.
        self._full_since: tuple[float, int] | None = None
        self._lag_at = 0.0
        self._closing = False
        config = {"error_cb": self._on_error, **client_config(subscription)}
        if subscription.start == "now":
            config["auto.offset.reset"] = "earliest"
        try:
            self._client = Consumer(config)
        except KafkaException as error:
            raise ConsumerError(f"invalid Kafka configuration: {error.args[0].str()}") from error
        self._topics = Topics(self._client, self._state)
        self._start = None
        if subscription.start == "now":
            self._start = StartAtEnd(self._client, subscription.names, self._warn)
        self._session_seconds = float(config.get("session.timeout.ms", _DEFAULT_SESSION_MS)) / 1000
        # The other protocols revoke every partition at each rebalance.
        self._is_incremental = config.get("group.protocol") == "consumer" or "cooperative" in str(
            config.get("partition.assignment.strategy")
        )

    def poll(self) -> None:
        try:
            self._poll()
        except KafkaException as error:
            self._on_error(error.args[0])
            time.sleep(POLL_SECONDS)

    def _poll(self) -> None:
        self._store_offsets()
        self._measure_lag()
        self._topics.check()
        self._check_suspended()
        if self._scheduler.closed:
            time.sleep(POLL_SECONDS)  # librdkafka sends heartbeats from its own thread.
        elif self._must_rejoin:
            self._client.unsubscribe()
            self._must_rejoin = self._subscribed = False
        elif not self._subscribed:
            self._subscribe()
        elif not self._has_room():
            # Waking for each finished job would take the GIL from the workers too often.
            refill = max(min(self._subscription.max_pending // 4, CHUNK), 1)
            self._scheduler.wait_finished(refill, POLL_SECONDS)
        else:
            self._fetch()
            if not self._state.broker_available:
                self._reconnect()

    def _subscribe(self) -> None:
        if not self._feed.may_subscribe():
            time.sleep(POLL_SECONDS)
            return
        if self._start:
            if not self._responds():
                self._client.poll(POLL_SECONDS)  # Only a poll reports why.
                return
            self._start.list_partitions()
        try:
            self._client.subscribe(
                list(self._subscription.names),
                on_assign=self._on_assign,
                on_revoke=self._on_revoke,
                on_lost=self._on_lost,
            )
        except KafkaException as error:
            raise ConsumerError(f"invalid Kafka configuration: {error.args[0].str()}") from error
        self._subscribed = True

    def _reconnect(self) -> None:
        """librdkafka reports that all brokers are down, but not that one is back."""
        if self._responds():
            self._state.broker_available = True

    def _responds(self) -> bool:
        try:
            self._client.list_topics(self._subscription.names[0], timeout=_RECONNECT_SECONDS)
        except KafkaException:
            return False
        return True

    def _fetch(self) -> None:
        """Passes the records that have arrived to the scheduler together, so they form batches."""
        jobs: list[Job] = []
        size, timeout = 0, POLL_SECONDS
        try:
            for _ in range(self._room()):
                if size >= _CHUNK_BYTES or (record := self._client.poll(timeout)) is None:
                    break
                timeout = 0
                if job := self._receive(record):
                    jobs.append(job)
                    size += len(job.message.payload)
        finally:
            self._scheduler.add(jobs)
        partitions = self._partitions.values()
        if jobs:
            self._state.fetched = self._state.broker_available = True
        elif partitions and all(partition.fetched for partition in partitions):
            self._state.fetched = True

    def _room(self) -> int:
        """Returns how many records to take. Beside a paused partition, others get a share."""
        partitions, limit = self._partitions.values(), self._subscription.max_pending
        held = sum(len(partition.unfinished) for partition in partitions)
        fullest = max((len(p.unfinished) for p in partitions if not p.paused), default=0)
        return min(max(limit - held, limit // max(len(partitions), 1) - fullest, 1), CHUNK)

    def close(self) -> None:
        self._store_offsets()
        self._closing = True
        # Without a broker, librdkafka waits for the whole session timeout.
        closing = threading.Thread(target=self._client.close, daemon=True)
        closing.start()
        closing.join(_REQUEST_SECONDS)
        if closing.is_alive():
            self._warn("no response to the final offset commit")

    def _receive(self, record: Message) -> Job | None:
        partition = self._partitions.get((record.topic(), record.partition()))
        error = record.error()
        if error is not None and error.code() != KafkaError._PARTITION_EOF:
            self._on_record_error(record.topic(), partition, error)
            return None
        if partition is None:
            return None
        self._topics.clear(partition.topic, partition.number)
        offset = record.offset() or 0
        if partition.position is not None and offset > partition.position:
            self._check_gap(partition, partition.position, offset)
        partition.fetched = True
        if error is not None:
            # The end is past the last record if transaction markers follow. Committing it keeps
            # their deletion from looking like a loss.
            partition.position = offset
            self._moved.add(partition)
            return None
        job = to_job(record, self._subscription.id_header)
        size = len(job.message.payload) + len(job.message.key or b"")
        for name, value in job.message.headers.items():
            size += len(name) + len(value)
        partition.unfinished[job] = size
        partition.size += size
        partition.position = offset + 1
        return job

    def _on_record_error(
        self, topic: str | None, partition: _Partition | None, error: KafkaError
    ) -> None:
        was_denied = partition and self._topics.is_denied(partition.topic, partition.number)
        number = partition.number if partition else None
        if not topic or not self._topics.failed(topic, number, error):
            self._on_error(error)
        elif partition and not was_denied and not partition.paused:
            # This makes librdkafka report the partition's end again, once it can read it.
            self._set_paused([partition], True)
            self._set_paused([partition], False)

    def _check_gap(self, partition: _Partition, start: int, end: int) -> None:
        """Reports deleted offsets. Compaction and transaction markers leave harmless gaps."""
        # Each fetch response updates the cached first offset.
        first, _ = self._client.get_watermark_offsets(partition.at(), cached=True)
        if (lost := min(first, end) - start) > 0:
            self._warn(
                f'{lost} offsets of topic "{partition.topic}", partition {partition.number} were '
                f"deleted before they were read, from offset {start}. Hint: resend those messages "
                "with `outbox resend`, and raise the topic's retention"
            )
            self._state.lost += lost
            self._state.metrics.count("offsets_lost", lost)
            self._feed.report_loss()

    def _store_offsets(self) -> None:
        """Lets librdkafka commit each partition up to its first unfinished record."""
        for job in self._scheduler.take_finished():
            key = job.message.topic, job.partition
            partition = self._partitions.get(key) or self._suspended[key]
            partition.size -= partition.unfinished.pop(job)
            if key in self._partitions:
                self._moved.add(partition)
        if self._moved:
            metadata = (self._start.metadata,) if self._start else ()
            offsets = [
                TopicPartition(each.topic, each.number, each.first_unfinished(), *metadata)
                for each in self._moved
            ]
            self._moved.clear()
            try:
                self._client.store_offsets(offsets=offsets)
            except KafkaException as error:
                self._warn(f"cannot store offsets: {describe(error)}")

    def _has_room(self) -> bool:
        """Returns whether to poll. Pauses partitions that stay above their share of the limit."""
        loads = {
            p: max(len(p.unfinished) / self._subscription.max_pending, p.size / _PENDING_BYTES)
            for p in self._partitions.values()
        }
        total, share = sum(loads.values()), 1 / max(len(loads), 1)
        drained = [p for p, load in loads.items() if p.paused and (load < share / 2 or total < 0.5)]
        self._set_paused(drained, False)
        heavy = [p for p, load in loads.items() if not p.paused and load >= share and total >= 1]
        if heavy and not self._should_pause():
            return False
        self._set_paused(heavy, True)
        return True

    def _should_pause(self) -> bool:
        """Returns whether a full buffer is stalled, or has hot keys that delay other partitions."""
        now, progress = time.monotonic(), self._scheduler.progress
        since, earlier = self._full_since = self._full_since or (now, progress)
        if now - since < _PAUSE_AFTER_SECONDS:
            return False
        self._full_since = None
        if progress == earlier:
            return True
        partitions = self._partitions.values()
        if len(partitions) == 1 or not self._scheduler.has_few_lanes():
            return False
        # librdkafka learns of no new records while its own buffer is full. A slow key is therefore
        # paused on suspicion, and what is in memory lasts until its partition has resumed.
        is_slow = progress - earlier < max(self._subscription.max_pending // 4, CHUNK)
        return is_slow or any(p.unread and not p.unfinished for p in partitions)

    def _set_paused(self, partitions: list[_Partition], paused: bool) -> None:
        if partitions:
            change = self._client.pause if paused else self._client.resume
            change([partition.at() for partition in partitions])
            for partition in partitions:
                partition.paused = paused

    def _measure_lag(self) -> None:
        if time.monotonic() < self._lag_at:
            return
        self._lag_at = time.monotonic() + 0.2
        partitions = self._partitions.values()
        for partition in partitions:
            _, high = self._client.get_watermark_offsets(partition.at(), cached=True)
            partition.unread = max(high - (partition.position or 0), 0)
        is_known = partitions and all(partition.fetched for partition in partitions)
        waiting = sum(len(partition.unfinished) + partition.unread for partition in partitions)
        self._state.waiting = waiting if is_known else None

    def _on_assign(self, _: Consumer, assigned: list[TopicPartition]) -> None:
        if self._closing:
            return
        try:
            starts = self._start.offsets() if self._start else {}
        except KafkaException as error:
            # The records of partitions that are not in `_partitions` are ignored.
            self._warn(f"cannot find out where the group starts, retrying: {describe(error)}")
            self._must_rejoin = True
            self._lose_suspended()
            return
        committed = self._committed(assigned)
        offsets = [self._add((p.topic, p.partition), committed, starts) for p in assigned]
        self._lose_suspended()
        if not self._partitions:  # Other members have them all.
            self._state.fetched = True
        (self._client.incremental_assign if self._is_incremental else self._client.assign)(offsets)

    def _committed(self, assigned: list[TopicPartition]) -> dict[Key, int]:
        try:
            known = self._client.committed(assigned, timeout=_REQUEST_SECONDS) if assigned else []
        except KafkaException as error:
            self._warn(f"cannot check for records that were deleted unread: {describe(error)}")
            return {}
        return {(each.topic, each.partition): each.offset for each in known if each.offset >= 0}

    def _add(self, key: Key, committed: dict[Key, int], starts: dict[Key, int]) -> TopicPartition:
        """Takes an assigned partition, and returns where to read it."""
        kept = self._suspended.get(key)
        # A later offset shows that another member has had the partition meanwhile.
        if kept and kept.position is not None and committed.get(key, 0) <= kept.position:
            self._partitions[key] = self._suspended.pop(key)
            self._moved.add(kept)
            return kept.at(kept.position)
        self._partitions[key] = partition = _Partition(*key, position=committed.get(key))
        if key in committed or key not in starts:
            return partition.at(OFFSET_INVALID)
        partition.position = starts[key] if starts[key] >= 0 else None
        return partition.at(starts[key])

    def _on_revoke(self, _: Consumer, revoked: list[TopicPartition]) -> None:
        """Keeps the jobs until the next assignment shows whether their partitions are lost."""
        if self._closing:
            return
        self._store_offsets()
        keys = [(old.topic, old.partition) for old in revoked]
        taken = [self._partitions.pop(key) for key in keys if key in self._partitions]
        for partition in taken:
            self._topics.clear(partition.topic, partition.number)
            if partition.unfinished:
                self._suspended[partition.topic, partition.number] = partition
        self._check_suspended_at = time.monotonic() + self._session_seconds
        if self._is_incremental:
            self._lose_suspended()
        # librdkafka would keep a partition paused if it is assigned again.
        self._set_paused([partition for partition in taken if partition.paused], False)

    def _on_lost(self, client: Consumer, lost: list[TopicPartition]) -> None:
        try:
            self._on_revoke(client, lost)
        finally:
            if not self._closing:
                self._lose_suspended()

    def _check_suspended(self) -> None:
        """No assignment follows if the last topic is deleted, or the group is out of reach."""
        if not self._suspended:
            return
        self._lose_suspended(self._topics.absent)
        if time.monotonic() >= self._check_suspended_at:
            if not self._responds():
                self._lose_suspended()
            self._check_suspended_at = time.monotonic() + _RECONNECT_SECONDS

    def _lose_suspended(self, topics: set[str] | None = None) -> None:
        keys = [key for key in self._suspended if topics is None or key[0] in topics]
        lost = [self._suspended.pop(key) for key in keys]
        self._scheduler.drop(job for partition in lost for job in partition.unfinished)

    def _on_error(self, error: KafkaError) -> None:
        if error.fatal() or error.code() == KafkaError._FATAL:
            raise ConsumerError(
                f'consumer "{self._subscription.consumer}" stopped: Kafka: {error.str()}'
            )
        if error.code() == KafkaError._ALL_BROKERS_DOWN:
            self._state.broker_available = False
        self._warn(error.str())

    def _warn(self, text: str) -> None:
        self._state.warn(f"Kafka: {text}")

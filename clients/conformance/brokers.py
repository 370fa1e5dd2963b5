"""A new topic or queue, written by the broker's own client as the relay would write it.

A consumer's queue in the database is written by the relay itself.
"""

import contextlib
import json
import queue
import uuid
import zlib
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from urllib.parse import urlsplit

import pika
from confluent_kafka import (
    OFFSET_END,
    Consumer,
    ConsumerGroupState,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

from database import Database, MySql
from support import TIMEOUT_SECONDS, outbox, unique, until, variable


@dataclass
class Record:
    key: str | bytes | None
    payload: bytes | None
    headers: dict = field(default_factory=dict)
    id: uuid.UUID | str | None = field(default_factory=uuid.uuid4)

    def attributes(self, topic):
        if self.id is None:
            return {}
        now = datetime.now(UTC).isoformat().replace("+00:00", "Z")
        known = {"specversion": "1.0", "id": str(self.id), "time": now, "topic": topic}
        return known | ({"partitionkey": self.key} if isinstance(self.key, str) else {})


def record(key, n, **behavior):
    """A record for the function `apply` in effects.sql."""
    return Record(key, json.dumps({"n": n, **behavior}).encode())


class Kafka:
    PARTITIONS = 3
    MAX_BYTES = 17 << 20
    # The group still has members, or a new cluster's group coordinator is starting.
    GROUP_BUSY = (
        KafkaError.NON_EMPTY_GROUP,
        KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
        KafkaError.COORDINATOR_NOT_AVAILABLE,
        KafkaError.NOT_COORDINATOR,
    )

    def __init__(self, name=None):
        self.url = variable("OUTBOX_TEST_KAFKA_URL")
        self.source = name or unique("topic")
        self.config = {"bootstrap.servers": urlsplit(self.url).netloc, "log_level": 0}
        self.admin = AdminClient(self.config)
        self.create()

    def create(self):
        config = {"max.message.bytes": str(self.MAX_BYTES)}
        topic = NewTopic(self.source, self.PARTITIONS, 1, config=config)
        self.admin.create_topics([topic])[self.source].result()
        self.connect()

    def connect(self):
        settings = {"enable.idempotence": True, "message.max.bytes": self.MAX_BYTES}
        self.producer = Producer(self.config | settings | {"allow.auto.create.topics": False})

    def partition_count(self) -> int:
        """Is 0 for a missing topic, which a request by name might create."""
        topic = self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics.get(self.source)
        return len(topic.partitions) if topic else 0

    def add_partitions(self, count: int) -> range:
        """Returns their numbers."""
        before = self.partition_count()
        total = before + count
        self.admin.create_partitions([NewPartitions(self.source, total)])[self.source].result()
        until(lambda: self.partition_count() == total, "the partitions exist")
        self.connect()
        return range(before, total)

    def delete(self):
        self.close()
        until(lambda: not self.partition_count(), "the topic is gone")

    def assignments(self, group: str) -> dict[str, set[int]]:
        """The partitions of each member, by its id. Is empty during a rebalance."""
        described = self.admin.describe_consumer_groups([group])[group].result()
        if described.state != ConsumerGroupState.STABLE:
            return {}
        return {
            member.member_id: {one.partition for one in member.assignment.topic_partitions}
            for member in described.members
        }

    def partition(self, key: str) -> int:
        """Where librdkafka's default partitioner puts a key."""
        return zlib.crc32(key.encode()) % self.PARTITIONS

    def delete_records(self):
        """Does what retention does."""
        ends = [TopicPartition(self.source, n, OFFSET_END) for n in range(self.PARTITIONS)]
        for deleted in self.admin.delete_records(ends).values():
            deleted.result()

    def publish(self, records, partition=-1):
        """By default, the key chooses the partition."""
        errors = []
        for one in records:
            headers = {f"ce_{name}": value for name, value in one.attributes(self.source).items()}
            headers |= {"content-type": "application/json"} | one.headers
            self.producer.produce(
                self.source,
                key=one.key,
                value=one.payload,
                headers=headers,
                partition=partition,
                on_delivery=lambda error, _: errors.append(error),
            )
        assert self.producer.flush(TIMEOUT_SECONDS) == 0
        assert not any(errors)

    def unacknowledged(self, consumer):
        client = Consumer(self.config | {"group.id": consumer})
        try:
            partitions = [TopicPartition(self.source, n) for n in range(self.PARTITIONS)]
            return sum(
                client.get_watermark_offsets(one, TIMEOUT_SECONDS)[1] - max(one.offset, 0)
                for one in client.committed(partitions, TIMEOUT_SECONDS)
            )
        finally:
            client.close()

    @contextlib.contextmanager
    def member(self, group, strategy):
        """Keeps a member in a group. It commits nothing."""
        settings = {"partition.assignment.strategy": strategy, "enable.auto.commit": False}
        with contextlib.closing(Consumer(self.config | settings | {"group.id": group})) as client:
            client.subscribe([self.source])

            def has_joined():
                client.poll(0)
                return client.assignment()

            until(has_joined, f"a member has joined {group}")
            yield

    def delete_group(self, group):
        """Waits until a group has no members, and deletes it with its offsets."""
        # A new cluster has no coordinator yet. The consumer waits for one, but the admin client
        # stops asking after a few tries, and then times out.
        with contextlib.closing(Consumer(self.config | {"group.id": group})) as client:
            client.committed([TopicPartition(self.source, 0)], TIMEOUT_SECONDS)

        def is_deleted():
            try:
                self.admin.delete_consumer_groups([group])[group].result()
            except KafkaException as error:
                if error.args[0].code() in self.GROUP_BUSY:
                    return False
                if error.args[0].code() != KafkaError.GROUP_ID_NOT_FOUND:
                    raise
            return True

        until(is_deleted, f"the group {group} has no members")

    def close(self):
        try:
            self.admin.delete_topics([self.source])[self.source].result()
        except KafkaException as error:
            if error.args[0].code() != KafkaError.UNKNOWN_TOPIC_OR_PART:
                raise


class RabbitMq:
    def __init__(self, name=None):
        self.url = variable("OUTBOX_TEST_RABBITMQ_URL")
        self.source = name or unique("queue")
        parameters = pika.URLParameters(self.url)
        parameters.heartbeat = 0
        parameters.socket_timeout = parameters.stack_timeout = TIMEOUT_SECONDS
        self.connection = pika.Connection(parameters, timeout=TIMEOUT_SECONDS)
        self.channel = self.connection.channel(TIMEOUT_SECONDS)
        arguments = {"x-queue-type": "quorum", "x-single-active-consumer": True}
        self.declare(durable=True, arguments=arguments)
        self.confirms = queue.Queue()
        self.channel.confirm_delivery(self.confirms.put, TIMEOUT_SECONDS)

    def declare(self, **options):
        return self.channel.queue_declare(self.source, timeout=TIMEOUT_SECONDS, **options).method

    def publish(self, records):
        for one in records:
            attributes = one.attributes(self.source).items()
            properties = pika.BasicProperties(
                content_type="application/json",
                message_id=one.id and str(one.id),
                headers={f"cloudEvents:{name}": value for name, value in attributes} | one.headers,
            )
            self.channel.basic_publish("", self.source, one.payload or b"", properties)
            assert isinstance(
                self.confirms.get(timeout=TIMEOUT_SECONDS).method, pika.spec.Basic.Ack
            )

    def unacknowledged(self, _consumer):
        """Counts messages that a running consumer holds only after it has disconnected."""
        return self.declare(passive=True).message_count

    def deliver_and_return(self, count):
        """Takes `count` messages and disconnects. Returns how often each was delivered before."""
        until(lambda: self.unacknowledged(None) == count, "the queue has its messages")
        channel, deliveries = self.connection.channel(TIMEOUT_SECONDS), queue.Queue()
        channel.basic_consume(
            self.source, lambda _, __, properties, ___: deliveries.put(properties)
        )
        headers = [deliveries.get(timeout=TIMEOUT_SECONDS).headers for _ in range(count)]
        channel.close()
        return [one.get("x-delivery-count", 0) for one in headers]

    def close(self):
        self.channel.queue_delete(self.source, timeout=TIMEOUT_SECONDS)
        self.connection.close()


class Inbox:
    """No broker. The consumer is named after the database."""

    url = "inbox:"

    def __init__(self, db: Database | MySql) -> None:
        self.db = db
        self.source = unique("topic")

    def publish(self, records: Iterable[Record]) -> None:
        self.db.execute("begin")
        for one in records:
            self.db.enqueue(self.source, one)
        self.db.execute("commit")
        self.deliver()

    def resend(self, one: Record) -> None:
        outbox("resend", "--destination", "default", str(one.id), "--store", self.db.url)
        self.deliver()

    def deliver(self) -> None:
        relay = ["relay", "--once", "--store", self.db.url, "--broker", f"inbox:{self.db.name}"]
        # Other tests share the server, and can stall it for longer than the default lease.
        outbox(*relay, "--lease-ttl", "1m")

    def unacknowledged(self, _consumer: str) -> int:
        return self.db.count("inbox_deferred")

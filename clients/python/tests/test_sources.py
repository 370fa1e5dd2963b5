"""Decoding and configuration, and the Kafka source against librdkafka's mock cluster."""

import json
import signal
import socket
import struct
import time
from datetime import UTC, datetime
from unittest.mock import patch
from uuid import UUID, uuid4, uuid5

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from pika import BasicProperties
from test_consumer import finish, take

from commitsend.consumer._kafka import KafkaSource, client_config, to_job
from commitsend.consumer._rabbitmq import RabbitMQSource, connection_parameters, to_message
from commitsend.consumer._scheduler import Scheduler
from commitsend.consumer._source import POLL_SECONDS, Feed, Subscription
from commitsend.consumer._state import State
from commitsend.consumer._url import parse_url

ID = uuid4()
STRUCTURED = "application/cloudevents+json"


def subscription(url, max_pending=10):
    return Subscription("billing", parse_url(url), ["t"], None, max_pending, {})


def new_feed():
    return Feed(Scheduler(), State("billing"), lambda: True, lambda: None)


def delivered(body=b"", id_header=None, **properties):
    return to_message("queue", "route", BasicProperties(**properties), body, id_header)


def test_kafka_url_becomes_librdkafka_settings():
    url = "kafkas://me:p%40s+s@127.0.0.1,[::1]:1?sasl_mechanism=SCRAM-SHA-512&format=raw"
    expected = {
        "bootstrap.servers": "127.0.0.1:9092,[::1]:1",
        "security.protocol": "sasl_ssl",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "me",
        "sasl.password": "p@s+s",
    }
    assert expected.items() <= client_config(subscription(url)).items()


def test_amqp_url_becomes_pika_parameters():
    one, two = connection_parameters(subscription("amqps://me:pw@127.0.0.1,[::1]:1/a%2Fb"))
    assert [(p.host, p.port) for p in (one, two)] == [("127.0.0.1", 5671), ("::1", 1)]
    assert (one.virtual_host, one.credentials.password, one.heartbeat) == ("a/b", "pw", 10)
    assert one.ssl_options.context.check_hostname


def test_binary_envelope_is_removed():
    attributes = {"id": str(ID), "topic": "t", "type": "t", "source": "outbox", "subject": "s"}
    attributes |= {"partitionkey": "/w==", "time": "2030-01-01T00:00:00.000001Z"}
    headers = {f"cloudEvents:{name}": value for name, value in attributes.items()}
    headers |= {"outbox-key-encoding": "base64", "x": b"\xff", "n": None, "table": {}, "b": True}
    message = delivered(headers=headers, reply_to="replies")
    assert (message.id, message.topic, message.key) == (ID, "t", b"\xff")
    assert message.time == datetime(2030, 1, 1, 0, 0, 0, 1, UTC)
    assert message.headers == {
        "ce_subject": "s",
        "outbox-key-encoding": "base64",
        "x": "\ufffd",
        "n": "",
        "b": "true",
        "reply-to": "replies",
    }
    assert ("x", b"\xff") in message.raw_headers


def test_structured_document_keeps_the_payloads_bytes():
    body = f' {{"id" : "{ID}", "data": {{"p": 1.10}} ,"datacontenttype":"a/b"}}\n'.encode()
    message = delivered(body, content_type=STRUCTURED)
    assert (message.id, message.payload, message.content_type) == (ID, b'{"p": 1.10}', "a/b")
    body = json.dumps({"data_base64": "AP8="}).encode()
    assert delivered(body, content_type=STRUCTURED).payload == b"\0\xff"


@pytest.mark.parametrize(
    "body", [b"", b"\xff", b"[]", b'{"data":1}x', b'{"data_base64":"!"}', b'{"a":' + b"[" * 5000]
)
def test_malformed_document_stays_the_payload(body):
    message = delivered(body, content_type=STRUCTURED, timestamp=2**63)
    assert (message.payload, message.content_type) == (body, STRUCTURED)


def test_rabbitmq_id_falls_back_in_order():
    namespace = UUID("3c1e0d62-7a4f-5b8e-9d17-52c8e06b41fa")
    assert delivered(id_header="id", headers={"id": str(ID)}, message_id="7").id == ID
    assert delivered(headers={"cloudEvents:id": "7"}, message_id=str(ID)).id == ID
    assert delivered(message_id="7").id == uuid5(namespace, "queue\n7")


@pytest.mark.parametrize("blank", [None, "", str(UUID(int=0))])
def test_blank_id_is_no_id(blank):
    headers = {"id": blank, "cloudEvents:id": blank}
    assert len({delivered(id_header="id", headers=headers, message_id=blank).id for _ in "12"}) == 2


def test_message_ids_that_are_not_utf8_stay_distinct():
    ids = {delivered(message_id=value).id for value in (b"\xff", b"\xfe", "\ufffd")}
    assert len(ids) == 3


def test_rabbitmq_poll_returns_if_a_signal_delays_it_past_its_timeout():
    def delay(*_):
        signal.signal(signal.SIGALRM, lambda *_: pytest.fail("poll did not return"))
        signal.setitimer(signal.ITIMER_REAL, 30)
        time.sleep(POLL_SECONDS)

    source = RabbitMQSource(subscription("amqp://127.0.0.1"), new_feed())
    with patch("pika.Connection"):
        source.poll()
    previous = signal.signal(signal.SIGALRM, delay)
    try:
        signal.setitimer(signal.ITIMER_REAL, POLL_SECONDS / 2)
        source.poll()
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)
    assert source._session is not None


@pytest.fixture
def producer():
    return Producer({"test.mock.num.brokers": 1, "log_level": 0})


@pytest.fixture
def broker(producer):
    [broker] = producer.list_topics("t", timeout=60).brokers.values()
    return broker


def test_kafka_header_name_that_is_not_utf8_makes_a_dead_letter(broker):
    # The producer cannot write such a name, so this is a Produce v3 request with one record.
    record = b"\0\0\0\x01\x02v" + b"\x02" + b"\x02\xff\x021"
    batch = struct.pack(">ibIhiqqqhii", 0, 2, 0, 0, 0, 0, 0, -1, -1, -1, 1)
    batch += bytes([len(record) * 2]) + record
    batch = struct.pack(">qi", 0, len(batch)) + batch
    request = struct.pack(">hhihhhiih1siii", 0, 3, 1, -1, -1, 1, 9999, 1, 1, b"t", 1, 0, len(batch))
    with socket.create_connection((broker.host, broker.port)) as connection:
        connection.sendall(struct.pack(">i", len(request + batch)) + request + batch)
        assert connection.recv(1)
    reader = Consumer({"bootstrap.servers": f"{broker.host}:{broker.port}", "group.id": "g"})
    reader.assign([TopicPartition("t", 0, 0)])
    job = to_job(reader.poll(60), None)
    reader.close()
    assert job.message.payload == b"v"
    assert "not valid UTF-8" in job.deferral.error


def test_kafka_pauses_the_partition_of_a_hot_key_that_advances(producer, broker):
    for _ in range(5000):
        producer.produce("t", b"", key=b"hot", partition=0)
    assert producer.flush(60) == 0
    feed = new_feed()
    source = KafkaSource(subscription(f"kafka://{broker.host}:{broker.port}"), feed)
    deadline = time.monotonic() + 120
    try:
        while not any(partition.paused for partition in source._partitions.values()):
            assert time.monotonic() < deadline
            if feed.scheduler.jobs():
                finish(feed.scheduler, take(feed.scheduler))
            source.poll()
            source.poll()
        assert len(feed.scheduler.jobs()) == 10
    finally:
        source.close()


def test_kafka_pauses_a_stuck_partition_and_never_commits_past_it(producer, broker):
    for _ in range(30):
        producer.produce("t", b"stuck", key=b"a", partition=0)
    assert producer.flush(60) == 0
    feed = new_feed()
    scheduler = feed.scheduler
    source = KafkaSource(subscription(f"kafka://{broker.host}:{broker.port}"), feed)

    def poll_until(condition):
        deadline = time.monotonic() + 120
        while not condition():
            assert time.monotonic() < deadline
            source.poll()

    def next_job():
        poll_until(lambda: scheduler._ready)
        return take(scheduler)[0]

    try:
        head = next_job()
        stuck = source._partitions["t", 0]
        poll_until(lambda: stuck.paused)
        assert len(stuck.unfinished) == 10
        poll_until(lambda: feed.state.waiting == 30)

        producer.produce("t", None, key=b"b", partition=1)
        producer.produce("t", b"unfinished", partition=0)
        producer.produce("t", b"finished", partition=0)
        assert producer.flush(60) == 0
        free = next_job()
        assert (free.partition, free.message.tombstone) == (1, True)
        finish(scheduler, [free])

        finish(scheduler, [head])
        offsets = []
        while len(offsets) < 31:
            job = next_job()
            offsets.append(job.offset)
            if job.message.payload != b"unfinished":
                finish(scheduler, [job])
        assert sorted(offsets) == list(range(1, 32))
        poll_until(lambda: len(stuck.unfinished) == 1)
    finally:
        source.close()
    reader = Consumer({"bootstrap.servers": f"{broker.host}:{broker.port}", "group.id": "billing"})
    committed = reader.committed([TopicPartition("t", 0), TopicPartition("t", 1)], timeout=60)
    reader.close()
    assert [partition.offset for partition in committed] == [30, 1]

"""Prints the first COUNT records of TOPIC as JSON, decoded by Confluent's deserializer."""

import json
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext

broker, registry, topic, count = sys.argv[1:]
deserialize = AvroDeserializer(SchemaRegistryClient({"url": registry}))
consumer = Consumer({"bootstrap.servers": broker, "group.id": "nobody"})
partitions = consumer.list_topics(topic, timeout=60).topics[topic].partitions
consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in partitions])
records = []
while len(records) < int(count):
    record = consumer.poll(60)
    if record is None or record.error():
        sys.exit(f"{topic} has only {records}: {record and record.error()}")
    value = deserialize(record.value(), SerializationContext(topic, MessageField.VALUE))
    content_type = dict(record.headers()).get("content-type", b"").decode()
    records.append({"key": record.key().decode(), "type": content_type, "value": value})
records.sort(key=lambda record: record["key"])
print(json.dumps(records, default=lambda value: f"{type(value).__name__} {value}"))

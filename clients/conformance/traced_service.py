"""A service with OpenTelemetry: `produce` enqueues in a request's span, `consume` applies."""

import os
import sys
from typing import Any

import commitsend
import psycopg
from commitsend.consumer import Consumer, Database, ReceivedMessage
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter()))
tracer = provider.get_tracer("shop")
role, url, topic = sys.argv[1], os.environ["DATABASE_URL"], os.environ["SOURCE"]


def handle(message: ReceivedMessage, tx: psycopg.Connection[Any]) -> None:
    with tracer.start_as_current_span("create invoice"):
        tx.execute("insert into invoice values (%s)", [message.id])


if role == "produce":
    with tracer.start_as_current_span("POST /orders"), psycopg.connect(url) as connection:
        commitsend.enqueue(connection, topic, {"id": 42}, key=42)
else:
    broker = os.environ["BROKER_URL"]
    Consumer(topic, handle, broker=broker, source=topic, database=Database.psycopg(url)).run()

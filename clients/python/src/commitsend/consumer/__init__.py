"""Applies messages from Kafka or RabbitMQ exactly once, in order per key."""

from ._consumer import Consumer
from ._database import Database
from ._errors import ConsumerError, Permanent
from ._received import ReceivedMessage

__all__ = ["Consumer", "ConsumerError", "Database", "Permanent", "ReceivedMessage"]

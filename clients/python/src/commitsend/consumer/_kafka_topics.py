"""Keeps track of the Kafka topics that the consumer should read and cannot."""

import time
from contextlib import suppress

from confluent_kafka import Consumer, KafkaError, KafkaException

from ._state import State

_MISSING = (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._UNKNOWN_TOPIC)
_CHECK_SECONDS = 2
_REQUEST_SECONDS = 1


class Topics:
    """Names each such topic in one warning, and keeps the consumer unhealthy while there is one.

    Attributes:
        absent: The topics that the broker's metadata lacks or hides.
    """

    def __init__(self, client: Consumer, state: State) -> None:
        self.absent: set[str] = set()
        # A login may see a topic that it cannot read, so only a fetch shows the end of a denial.
        self._denied: set[tuple[str, int]] = set()
        self._client = client
        self._state = state
        self._check_at = 0.0

    def failed(self, topic: str, partition: int | None, error: KafkaError) -> bool:
        """Records an error of the subscription or of a fetch. Returns False for another kind."""
        is_denied = error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
        if not is_denied and error.code() not in _MISSING:
            return False
        if topic not in self.absent and all(topic != name for name, _ in self._denied):
            problem, hint = "does not exist", "create it"
            if is_denied:
                problem, hint = "is forbidden", "allow this login to describe and read it"
            self._state.warn(
                f'Kafka: topic "{topic}" {problem}, so the consumer is not healthy and reads only '
                f"its other topics. Hint: {hint}, or remove it from source"
            )
        if is_denied and partition is not None:
            self._denied.add((topic, partition))
        else:
            self.absent.add(topic)
        self._publish()
        return True

    def is_denied(self, topic: str, partition: int) -> bool:
        return (topic, partition) in self._denied

    def clear(self, topic: str, partition: int) -> None:
        """Records that a partition was read, or is no longer this process's."""
        if self._denied:
            self._denied.discard((topic, partition))
            self._publish()

    def check(self) -> None:
        """librdkafka does not report a topic's return, and another member may get all of it."""
        if not self.absent or not self._state.broker_available or time.monotonic() < self._check_at:
            return
        with suppress(KafkaException):
            for topic in list(self.absent):
                found = self._client.list_topics(topic, _REQUEST_SECONDS).topics.get(topic)
                if found is not None and found.error is None:
                    self.absent.remove(topic)
        self._check_at = time.monotonic() + _CHECK_SECONDS
        self._publish()

    def _publish(self) -> None:
        self._state.topics_available = not (self.absent or self._denied)

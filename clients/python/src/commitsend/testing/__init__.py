"""Tests for code that enqueues and for handlers, without a relay or a broker."""

from ._handler import run_handler, run_handler_async
from ._message import EnqueuedMessage
from ._outbox import AsyncTestOutbox, FakeOutbox, TestOutbox, reset, reset_async
from ._recorder import capture, pending_timer, pending_timer_async

__all__ = [
    "AsyncTestOutbox",
    "EnqueuedMessage",
    "FakeOutbox",
    "TestOutbox",
    "capture",
    "pending_timer",
    "pending_timer_async",
    "reset",
    "reset_async",
    "run_handler",
    "run_handler_async",
]

"""Failures, waiting and ports."""

import os
import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

# Set when pytest ends early, so that running seeds stop and clean up.
STOPPING = threading.Event()


class Wrong(Exception):
    """The product disagrees with the ledger."""


def variable(name: str) -> str:
    if not os.environ.get(name):
        raise RuntimeError(f"{name} is not set. Hint: run `cargo xtask test incidents`")
    return os.environ[name]


def pause(seconds: float) -> None:
    if STOPPING.wait(seconds):
        raise InterruptedError("the test run has ended")


def converge(
    objections: Callable[[], Iterable[str]], deadline: float, longest_pause: float = 1.0
) -> list[str]:
    """Polls until there are no objections, and returns those that remain at the deadline."""
    interval = longest_pause / 8
    while True:
        is_last = time.time() >= deadline
        found = list(objections())
        if not found or is_last:
            return found
        pause(interval)
        interval = min(interval * 1.5, longest_pause)


def wait(what: str, holds: Callable[[], object], seconds: float) -> None:
    if converge(lambda: [] if holds() else [what], time.time() + seconds, 0.4):
        raise Wrong(f"waited {seconds:.0f} s for {what}")


@contextmanager
def reserved_port() -> Iterator[int]:
    """A loopback port that stays ours, and refuses connections while its server is down."""
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        yield holder.getsockname()[1]


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0

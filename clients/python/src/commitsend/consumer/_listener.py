"""Makes a fetch due when a relay has appended to the queue (consumer/README.md)."""

import logging
import os
import threading
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import AsyncExitStack, contextmanager
from uuid import uuid4

from ._calls import call
from ._channel import Channel, open_channel
from ._errors import describe, lacks_connection
from ._link import Link
from ._log import log
from ._queue import Queue
from ._runtime import Runtime
from ._settings import Settings, backoff

_CHECK_SECONDS = 15
_BACKOFF_SECONDS = (1, 30)
_GIVE_WAY_SECONDS = 300
_PROBE_SECONDS, _PROBE_STEP_SECONDS = 2, 0.05
# An event loop may end with its consumer, so the connection gets this long to close first.
_CLOSE_SECONDS = 1

_lock = threading.Lock()
_listeners: dict[tuple[int, object, Hashable], "_Listener"] = {}


@contextmanager
def listening(
    link: Link,
    notifier: Callable[[], Link] | None,
    runtime: Runtime,
    settings: Settings,
    queue: Queue,
) -> Iterator[None]:
    """Wakes `queue` during the block. Consumers whose links have one origin share a connection.

    With a `notifier`, a link that looks like a pooler's is tested with a notification.
    """
    key = os.getpid(), runtime.loop, link.origin  # A forked process lacks the listener's thread.
    with _lock:
        listener = _listeners.get(key) or _Listener(link, runtime)
        listener.consumers[queue] = settings
        if notifier is not None:
            listener.test_with(notifier)
        queue.set_listening(listener.listens)
        if key not in _listeners:
            runtime.spawn("listener", listener.run())
            _listeners[key] = listener
    try:
        yield
    finally:
        with _lock:
            del listener.consumers[queue]
            if is_last := not listener.consumers:
                del _listeners[key]
        if is_last:
            listener.close()


def give_way(error: BaseException) -> None:
    """Closes this process's listeners if `error` means that no connection was left."""
    if _listeners and lacks_connection(error):
        with _lock:
            own = [each for key, each in _listeners.items() if key[0] == os.getpid()]
        for listener in own:
            listener.give_way()


class _Listener:
    """Runs until it has no consumers. `_lock` guards changes of `consumers` and `listens`."""

    def __init__(self, link: Link, runtime: Runtime) -> None:
        self.consumers: dict[Queue, Settings] = {}
        self.listens = False
        self._link = link
        self._notifier: Callable[[], Link] | None = None
        self._runtime = runtime
        self._channel: Channel | None = None
        self._failures = 0
        # It leaves its connection to others until then.
        self._resume_at = 0.0
        self._has_given_way = False
        # The payload of the test notification that has not arrived yet.
        self._awaited: str | None = None
        self._changed = runtime.signal()
        self._ended = threading.Event()

    async def run(self) -> None:
        try:
            while self.consumers:
                if (pause := self._resume_at - time.monotonic()) > 0:
                    self._report_giving_way()
                    await self._changed.wait(pause)
                else:
                    await self._changed.wait(await self._try_to_listen())
        finally:
            self._ended.set()

    def test_with(self, notifier: Callable[[], Link]) -> None:
        if self._notifier is None:
            self._notifier = notifier
            if len(self.consumers) > 1:  # It may have rejected its link without a test.
                self._changed.set()

    def give_way(self) -> None:
        self._resume_at = time.monotonic() + _GIVE_WAY_SECONDS
        if (channel := self._channel) is not None:
            channel.interrupt()

    def close(self) -> None:
        self._changed.set()
        if (channel := self._channel) is not None:
            channel.interrupt()
        if self.listens or self._runtime.is_async:
            self._ended.wait(_CLOSE_SECONDS)

    def _is_wanted(self) -> bool:
        return bool(self.consumers) and time.monotonic() >= self._resume_at

    async def _try_to_listen(self) -> float | None:
        """Returns the seconds until the next try, or None if the link cannot listen."""
        try:
            async with AsyncExitStack() as cleanup:
                obstacle = await self._connect(cleanup)
        except Exception as error:
            if not self._is_wanted():
                return 0
            if not self._failures:
                self._report(f"until it can listen again: {describe(error)}")
            self._failures += 1
            return backoff(self._failures, *_BACKOFF_SECONDS)
        finally:
            self._channel = None
        if obstacle is None or not self._is_wanted():
            return 0
        self._report(f"because {obstacle}. Hint: pass a direct connection as listen")
        return None

    async def _connect(self, cleanup: AsyncExitStack) -> str | None:
        """Listens while it is wanted, or returns why it cannot."""
        raw = await self._link.connect_unpooled(cleanup)
        self._channel = channel = open_channel(raw, self._runtime, self._notified, cleanup)
        if channel is None:
            return "its driver cannot listen"
        if not (await channel.is_direct() or await self._receives_notifications(channel)):
            return "it is behind a pooler"
        cleanup.callback(self._set_listening, False)
        await self._listen(channel)
        return None

    async def _receives_notifications(self, channel: Channel) -> bool:
        """A proxy can replace the process id, and still give each client a session of its own."""
        if self._notifier is None:
            return False
        self._awaited = name = f"outbox_probe_{uuid4().hex}"
        await channel.listen_on(name)
        notifier = self._notifier()
        try:
            await notifier.commit_one(call("notify", name, name))
        except Exception as error:
            give_way(error)
            raise
        finally:
            await notifier.close()
        # A statement during the wait could borrow the pooler's session that has subscribed.
        deadline = time.monotonic() + _PROBE_SECONDS
        while self._awaited and self._is_wanted() and time.monotonic() < deadline:
            await channel.receive(_PROBE_STEP_SECONDS)
        has_arrived = self._awaited is None
        await channel.execute(f"unlisten {name}")
        return has_arrived

    async def _listen(self, channel: Channel) -> None:
        while self._is_wanted():
            await channel.listen()
            if not self.listens:
                self._set_listening(True)
            check_at = time.monotonic() + _CHECK_SECONDS
            while self._is_wanted() and (seconds := check_at - time.monotonic()) > 0:
                await channel.receive(seconds)
            self._failures = 0  # A connection that is dropped sooner keeps the backoff growing.

    def _set_listening(self, listens: bool) -> None:
        with _lock:
            self.listens = listens
            for queue in self.consumers:
                queue.set_listening(listens)

    def _notified(self, payload: str) -> None:
        if payload == self._awaited:
            self._awaited = None
        for queue, settings in self.consumers.copy().items():
            if payload == f"{settings.schema} {settings.consumer}":
                queue.replan(expects_rows=True)

    def _report_giving_way(self) -> None:
        if not self._has_given_way:
            self._has_given_way = True
            self._report(
                "because the database has no connection left for listening, and tries again every "
                f"{_GIVE_WAY_SECONDS / 60:g} minutes. Hint: raise the connection limit by one for "
                "each process, or pass listen=False",
                logging.WARNING,
            )

    def _report(self, reason: str, usual_level: int = logging.INFO) -> None:
        """A connection that the user has given for listening is always worth a warning."""
        for settings in self.consumers.copy().values():
            level = usual_level if settings.listen is True else logging.WARNING
            log.log(level, 'consumer "%s": polls its queue %s', settings.consumer, reason)

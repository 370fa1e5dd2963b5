"""What the consumer knows about the application's connection pool."""

import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager

from ._errors import PoolExhaustedError

# A longer wait for a connection is logged.
WAIT_SECONDS = 5


class Pool(ABC):
    """A pool whose size can be read. All links of a database share the object."""

    # The names of the settings that enlarge the pool.
    size_settings: str

    def __init__(self) -> None:
        self._waits: dict[object, float] = {}

    @abstractmethod
    def size(self) -> int | None:
        """Returns the most connections at a time, or None if there is no known limit."""

    @abstractmethod
    def is_full(self) -> bool:
        """Returns whether every connection is in use."""

    @abstractmethod
    def is_timeout(self, error: Exception) -> bool:
        """Returns whether `error` means that no connection became free in time."""

    @contextmanager
    def taking(self) -> Iterator[None]:
        """Surrounds the call that takes a connection."""
        self._waits[wait := object()] = time.monotonic()
        try:
            yield
        except Exception as error:
            if self.is_timeout(error):
                raise self._exhausted() from error
            raise
        finally:
            del self._waits[wait]

    def exhaustion(self) -> PoolExhaustedError | None:
        """Returns the error to log if a link is waiting too long. Safe from any thread."""
        waits = self._waits.copy().values()
        if waits and time.monotonic() - min(waits) >= WAIT_SECONDS and self.is_full():
            return self._exhausted()
        return None

    def _exhausted(self) -> PoolExhaustedError:
        return PoolExhaustedError(
            f"the connection pool is exhausted: all {self.size()} connections are in use, and the "
            f"consumer waits for {len(self._waits)} more. Hint: raise {self.size_settings}, lower "
            "workers, or let handlers query only through tx"
        )

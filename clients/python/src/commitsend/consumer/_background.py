"""Runs a consumer beside an application, from the application's start to its stop."""

import threading
from collections.abc import Callable

from ._session import PROBE_SECONDS
from ._state import State


class Background:
    def __init__(self, run: Callable[[], None], state: State) -> None:
        self._run = run
        self._state = state
        self._error: BaseException | None = None
        self._thread = threading.Thread(target=self._work, name="commitsend", daemon=True)
        self._thread.start()

    def wait_started(self) -> None:
        """Raises the error of a wrong setup. An unavailable database is none."""
        self._state.checked.wait(PROBE_SECONDS)
        if self._error is not None:
            raise self._error

    def join(self) -> None:
        """Waits for the shutdown, and raises the error that ended the consumer, if any."""
        self._thread.join()
        if self._error is not None:
            raise self._error

    def _work(self) -> None:
        try:
            self._run()
        except BaseException as error:
            self._error = error
        finally:
            self._state.checked.set()

"""The parts of a run that its workers share."""

from dataclasses import dataclass

from ._calls import Calls
from ._completer import Completer
from ._queue import Queue
from ._report import Report
from ._runtime import Runtime
from ._scheduler import Scheduler
from ._settings import Settings
from ._state import State


@dataclass(frozen=True, slots=True)
class Parts:
    settings: Settings
    state: State
    runtime: Runtime
    calls: Calls
    scheduler: Scheduler
    queue: Queue
    completer: Completer
    report: Report

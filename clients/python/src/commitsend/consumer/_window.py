"""How much of the queue a process holds: only what its workers can start soon."""

_AHEAD_SECONDS = 0.25
_SAMPLE_MAX_SECONDS = 1
_SAMPLE_WEIGHT = 1 / 8
_USUAL_ROWS = 256
# The most that one fetch returns.
_ROWS_MAX = 4096


class Window:
    """Has no clock and no lock.

    Attributes:
        capacity: The jobs to hold, running or waiting.
        lane_rows: The most jobs of one lane.
    """

    def __init__(self, workers: int, batch_size: int) -> None:
        self._batch_size = batch_size
        self._slots = workers * batch_size
        self._capacity_max = min(max(_USUAL_ROWS, 2 * self._slots), max(_ROWS_MAX, workers))
        self._resize(None)

    def sample(self, seconds: float) -> None:
        """Records the time that a worker spent on a batch."""
        seconds = min(seconds, _SAMPLE_MAX_SECONDS)
        average = seconds if self._average is None else self._average
        self._resize(average + (seconds - average) * _SAMPLE_WEIGHT)

    def reset(self) -> None:
        """Discards the samples, which have proved too short."""
        self._resize(None)

    def room(self, held: int, busy: int, idle: int) -> int:
        """Returns the number of rows to ask for.

        Args:
            held: The jobs from the queue in memory.
            busy: The workers that run such jobs.
            idle: The workers on which no job in memory can start.
        """
        if held >= self.capacity + _ROWS_MAX:
            return 0
        if self._turns == 1:  # A slow worker is occupied, however small its batch is.
            held = max(held, busy * self._batch_size)
        free, half = self.capacity - held, self.capacity // 2
        if idle:
            free = max(free, idle * self._batch_size, min(idle * self.lane_rows, half))
        return min(free, _ROWS_MAX) if idle or held <= half else 0

    def _resize(self, average: float | None) -> None:
        self._average = average
        self._turns = 1 if average is None else 1 + int(_AHEAD_SECONDS / max(average, 1e-6))
        self.capacity = min(self._slots * self._turns, self._capacity_max)
        self.lane_rows = min(self._batch_size * self._turns, _ROWS_MAX)

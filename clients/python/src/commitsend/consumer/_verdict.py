"""The verdicts of `inbox_claim`."""

from enum import Enum


class Verdict(Enum):
    """What happens to a claimed message."""

    # Run its handler. Its id is now in the inbox.
    APPLY = "a"
    # It was applied before.
    DUPLICATE = "d"
    # This copy was dead-lettered before.
    DEAD_LETTERED = "f"
    # Pass it to `inbox_requeue`.
    DEFER = "s"
    # It waits in the queue, or its job is outdated.
    WAITING = "w"

    @property
    def advances(self) -> bool:
        """Whether the next message of the lane may run."""
        return self is not Verdict.DEFER and self is not Verdict.WAITING


# A lookup is cheaper than a call of the enum.
_BY_LETTER = {verdict.value: verdict for verdict in Verdict}


def parse_verdicts(letters: str) -> list[Verdict]:
    """Reads one letter for each message."""
    try:
        return [_BY_LETTER[letter] for letter in letters]
    except KeyError as error:
        raise ValueError(f"inbox_claim returned the unknown verdict {error}") from None

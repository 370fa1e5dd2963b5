"""The stack trace that an operator sees for a failed attempt."""

import traceback
from collections.abc import Iterable
from pathlib import Path
from types import FrameType, TracebackType

from ._errors import original

_TRACE_BYTES = 8192
# For each error's text and each frame, so that a quoted payload leaves room for the frames.
_PART_BYTES = 1024
_FRAME = '  File "'
_OWN_FRAME = f"{_FRAME}{Path(__file__).parent}"
_OMITTED = "[some frames are omitted]\n"


def stack_trace(error: BaseException) -> str:
    """Returns the traceback with its causes, within the size that the database stores.

    A longer one loses the frames of libraries first, and the outermost before the others.
    """
    formatted = traceback.format_exception(original(error))
    parts = [_shorten(part) for part in formatted if not part.startswith(_OWN_FRAME)]
    room = _TRACE_BYTES - len(_OMITTED)
    if (excess := sum(len(part.encode()) for part in parts) - room) <= 0:
        return "".join(parts)
    callers = [n for n in range(len(parts) - 1) if _FRAME in parts[n] and _FRAME in parts[n + 1]]
    for n in sorted(callers, key=lambda n: "-packages" not in parts[n]):
        if excess > 0:
            excess -= len(parts[n].encode())
            parts[n] = ""
    return _OMITTED + "".join(parts).encode()[-room:].decode(errors="ignore")


def traceback_of(innermost_first: Iterable[FrameType]) -> TracebackType | None:
    """Returns a traceback of frames that are still running, as if they had raised an error now."""
    result = None
    for frame in innermost_first:
        result = TracebackType(result, frame, frame.f_lasti, frame.f_lineno or 0)
    return result


def storable(text: str, encoding: str = "utf-8") -> str:
    """Replaces the characters that a database in `encoding` rejects."""
    return text.replace("\0", "\ufffd").encode(encoding, "replace").decode()


def _shorten(part: str) -> str:
    encoded = storable(part).encode()
    return encoded[:_PART_BYTES].decode(errors="ignore") + "...\n" * (len(encoded) > _PART_BYTES)

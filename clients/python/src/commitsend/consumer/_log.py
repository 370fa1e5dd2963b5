"""The consumer's logger. An error can quote a payload, which must not forge a line of output."""

import logging
import re
import traceback

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")


def _one_line(text: str) -> str:
    return _CONTROL.sub(lambda found: repr(found[0])[1:-1], text)


def _escape_part(part: str) -> str:
    """Keeps the lines of a traceback's frames and separators, which start with whitespace."""
    lines = part.split("\n") if part[:1].isspace() else [part.removesuffix("\n"), ""]
    return "\n".join(map(_one_line, lines))


def _escape(record: logging.LogRecord) -> bool:
    if isinstance(record.args, tuple):
        record.args = tuple(_one_line(a) if isinstance(a, str) else a for a in record.args)
    if record.exc_info:
        parts = traceback.format_exception(*record.exc_info)
        escaped = [_escape_part(part) for part in parts]
        if escaped != parts:
            # Formatters print this text, and error trackers still get the exception.
            record.exc_text = "".join(escaped).removesuffix("\n")
    return True


log = logging.getLogger("commitsend")
log.addFilter(_escape)

"""Finds the numbers of a payload that have lost digits on their way into a `float`."""

import dataclasses
import json
from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import Literal, get_args

from ._errors import Permanent
from ._log import log

OnInexactNumber = Literal["warn", "round", "fail"]

# A float holds every number that has at most this many digits, and a short exponent.
_SAFE_DIGITS = 15
_SHAPES = bytes.maketrans(b"123456789E", b"000000000e")
_TYPES_MAX = 100

_warned: set[str] = set()


def require_policy(value: OnInexactNumber) -> OnInexactNumber:
    if value not in get_args(OnInexactNumber):
        raise ValueError(f'on_inexact_number must be "warn", "round" or "fail", not {value!r}')
    return value


def check_numbers(event_type: str, payload: bytes, value: object, policy: OnInexactNumber) -> None:
    """Applies `policy` if `value`, which was read from `payload`, contains a rounded number."""
    is_quiet = event_type in _warned or len(_warned) >= _TYPES_MAX
    if policy == "round" or (policy == "warn" and is_quiet):
        return
    if (rounded := _first_rounded(payload, value)) is None:
        return
    problem = (
        f'the payload of event type "{event_type}" has a number that a float cannot hold exactly, '
        f"and that becomes {rounded!r}. Hint: read it as a Decimal, in a dataclass or with "
        "`json(decimal=True)`, or send it as a string"
    )
    if policy == "fail":
        raise Permanent(problem)
    _warned.add(event_type)
    log.warning(
        '%s. on_inexact_number="fail" rejects such a message, and "round" is silent', problem
    )


def _first_rounded(payload: bytes, value: object) -> float | None:
    shape = payload.translate(_SHAPES, b".+-")
    if b"0" * (_SAFE_DIGITS + 1) not in shape and b"0e000" not in shape:
        return None
    exact: set[Decimal] = set()
    inexact: set[float] = set()

    def note(text: str) -> None:
        exact.add(number := Decimal(text))
        if not _survives(number):
            inexact.add(float(number))

    try:
        json.loads(payload, parse_float=note, parse_int=note)
    except ValueError, ArithmeticError, RecursionError:
        return None
    for number in _fractions(value) if inexact else ():
        # pydantic reads a Decimal through a float.
        is_rounded = isinstance(number, float) or (number.is_finite() and number not in exact)
        if is_rounded and float(number) in inexact:
            return float(number)
    return None


def _survives(number: Decimal) -> bool:
    """Returns whether its float gives back every digit that was written."""
    value, digits = float(number), len(number.as_tuple().digits)
    return number in (Decimal(repr(value)), Decimal(f"{value:.{digits - 1}e}"))


def _fractions(value: object) -> Iterator[float | Decimal]:
    left, seen = [value], set()
    while left:
        each = left.pop()
        if isinstance(each, float | Decimal):
            yield each
        elif id(each) not in seen:
            seen.add(id(each))
            if isinstance(each, Mapping):
                left += each.values()
            elif isinstance(each, list | tuple | set | frozenset):
                left += each
            elif dataclasses.is_dataclass(each):
                left += (getattr(each, field.name, None) for field in dataclasses.fields(each))
            elif hasattr(each, "parse_obj"):  # A model of pydantic 1 or 2.
                left += vars(each).values()

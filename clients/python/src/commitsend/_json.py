"""Encodes payloads as JSON."""

import dataclasses
import json
from collections.abc import Mapping
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from uuid import UUID


def encode(payload: object) -> bytes:
    """Returns `payload` as compact UTF-8 JSON, with its keys in their own order."""
    try:
        return json.dumps(
            payload, default=_convert, allow_nan=False, ensure_ascii=False, separators=(",", ":")
        ).encode()
    except ValueError as error:
        raise ValueError(f"cannot encode the payload as JSON: {error}") from error


def _convert(value: object) -> object:
    if hasattr(value, "model_dump") and not isinstance(value, type):  # pydantic
        return value.model_dump(mode="json")
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    match value:
        case datetime() if value.utcoffset() is None:
            raise ValueError(f"{value} is a naive datetime. Hint: give it a time zone")
        case date() | time():
            return value.isoformat()
        case Decimal() if not value.is_finite():
            raise ValueError(f"the Decimal {value} is not finite")
        case Decimal() | UUID():
            return str(value)
        case Enum():
            return value.value
        case Mapping():
            return dict(value)
    raise TypeError(
        f"cannot encode the payload as JSON: it contains a {type(value).__name__}. "
        "Hint: convert the value, or encode the payload yourself and pass content_type"
    )

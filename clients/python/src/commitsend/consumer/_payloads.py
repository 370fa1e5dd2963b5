"""Reads a payload as the class that a handler asks for."""

import dataclasses
import inspect
import json
from base64 import b64decode
from collections import abc
from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from types import NoneType, UnionType
from typing import Any, Literal, NoReturn, TypeVar, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from .._json import SAFE_INTEGER, is_pydantic_1
from ._received import ReceivedMessage

# Converts the JSON value at a path, such as `$.items[0]`, or raises ValueError.
Reader = Callable[[Any, str], Any]


def _large_integer(value: int | str) -> int:
    if isinstance(value, str) and abs(int(value)) <= SAFE_INTEGER:
        raise ValueError  # Portable JSON quotes only the larger ones.
    return int(value)


# The JSON types that each class accepts, and its conversion. Fractions are parsed as Decimal.
_SCALARS: dict[object, tuple[tuple[type, ...], Callable[[Any], object]]] = {
    NoneType: ((NoneType,), lambda _: None),
    bool: ((bool,), bool),
    str: ((str,), str),
    int: ((int, str), _large_integer),
    float: ((int, Decimal), float),
    Decimal: ((str, int, Decimal), Decimal),
    UUID: ((str,), UUID),
    datetime: ((str,), datetime.fromisoformat),
    date: ((str,), date.fromisoformat),
    time: ((str,), time.fromisoformat),
    bytes: ((str,), lambda text: b64decode(text, validate=True)),
}
_COLLECTIONS = {list: list, tuple: tuple, set: set, frozenset: frozenset, abc.Sequence: list}
_KINDS = {NoneType: "null", bool: "a boolean", str: "a string", list: "an array", dict: "an object"}


def payload_reader(cls: Any) -> Callable[[ReceivedMessage], object]:
    """Returns a function that raises ValueError for an unreadable payload.

    Raises:
        TypeError: `cls` contains a type that cannot be read from JSON.
    """
    convert = _reader(cls, {})
    is_text = isinstance(cls, type) and issubclass(cls, str)

    def read(message: ReceivedMessage) -> object:
        if message.tombstone:
            raise ValueError("the message is a tombstone")
        if cls is bytes:
            return message.payload
        if is_text and "json" not in (message.content_type or ""):
            return convert(message.payload.decode(), "$")
        if hasattr(cls, "model_validate_json"):
            return _validate(cls, message.payload, "$")
        try:
            return convert(json.loads(message.payload, parse_float=Decimal), "$")
        except ArithmeticError:
            raise ValueError("a number is out of range") from None

    return read


def _reader(hint: Any, known: dict[Any, Reader]) -> Reader:
    """`known` has the classes that are being read, which may contain themselves."""
    origin, arguments = get_origin(hint) or hint, get_args(hint)
    if hint in (Any, object) or isinstance(hint, TypeVar):
        return known.get(hint, lambda value, path: _plain(value))
    if origin in (Union, UnionType):
        return _union([_reader(each, known) for each in arguments])
    if origin is Literal:
        return _choice("one of the allowed values", arguments)
    if hasattr(hint, "__supertype__"):  # NewType
        return _reader(hint.__supertype__, known)
    if hint in _SCALARS:
        return _scalar(hint)
    if origin is tuple and arguments and arguments[-1] is not ...:
        return _fixed([_reader(each, known) for each in arguments])
    if origin in _COLLECTIONS:
        return _collection(_COLLECTIONS[origin], _reader((*arguments, Any)[0], known))
    if origin in (dict, abc.Mapping):
        return _mapping(*(_reader(each, known) for each in arguments or (Any, Any)))
    if hint in known:
        return known[hint]
    if isinstance(origin, type):
        if issubclass(origin, Enum):
            return _choice(f"a valid {origin.__name__}", list(origin))
        if hasattr(origin, "model_validate_json") or is_pydantic_1(origin):
            return lambda value, path: _validate(origin, json.dumps(_plain(value)), path)
        if dataclasses.is_dataclass(origin) or hasattr(origin, "__required_keys__"):
            return _record(hint, known)
    elif hasattr(hint, "__value__"):  # A `type` statement.
        read: Reader = _reader(hint.__value__, {**known, hint: lambda *both: read(*both)})
        return read
    raise TypeError(
        f"cannot read {hint!r} from JSON. Hint: use a dataclass with fields of standard types, "
        "or a pydantic model"
    )


def _reject(value: object, path: str, expected: str) -> NoReturn:
    raise ValueError(f"{path} must be {expected}, found {_KINDS.get(type(value), 'a number')}")


def _plain(value: Any) -> Any:
    """Returns `value` as `json.loads` does by default."""
    if isinstance(value, dict):
        return {name: _plain(item) for name, item in value.items()}
    if isinstance(value, list):
        return [_plain(item) for item in value]
    return float(value) if isinstance(value, Decimal) else value


def _scalar(cls: type) -> Reader:
    accepted, convert = _SCALARS[cls]

    def read(value: Any, path: str) -> object:
        try:
            if type(value) in accepted:
                return convert(value)
        except ValueError, ArithmeticError:
            pass
        _reject(value, path, "null" if cls is NoneType else f"a valid {cls.__name__}")

    return read


def _choice(expected: str, choices: abc.Sequence[object]) -> Reader:
    def read(value: Any, path: str) -> object:
        for choice in choices:
            written = choice.value if isinstance(choice, Enum) else choice
            if written == _plain(value) and isinstance(written, bool) == isinstance(value, bool):
                return choice
        _reject(value, path, expected)

    return read


def _union(readers: list[Reader]) -> Reader:
    def read(value: Any, path: str) -> object:
        errors = []
        for reader in readers:
            try:
                return reader(value, path)
            except ValueError as error:
                errors.append(str(error))
        raise ValueError(", and ".join(errors))

    return read


def _collection(build: Callable[[Any], object], item: Reader) -> Reader:
    def read(value: Any, path: str) -> object:
        if not isinstance(value, list):
            _reject(value, path, "an array")
        return build(item(each, f"{path}[{n}]") for n, each in enumerate(value))

    return read


def _fixed(items: list[Reader]) -> Reader:
    def read(value: Any, path: str) -> object:
        if not isinstance(value, list) or len(value) != len(items):
            _reject(value, path, f"an array of {len(items)} items")
        return tuple(item(value[n], f"{path}[{n}]") for n, item in enumerate(items))

    return read


def _mapping(key: Reader, item: Reader) -> Reader:
    def read_key(name: str, path: str) -> object:
        try:
            return key(name, path)
        except ValueError:  # JSON quotes a key that is a number.
            return key(int(name) if name.removeprefix("-").isdecimal() else name, path)

    def read(value: Any, path: str) -> object:
        if not isinstance(value, dict):
            _reject(value, path, "an object")
        return {read_key(k, f"a key of {path}"): item(v, f"{path}.{k}") for k, v in value.items()}

    return read


def _record(hint: Any, known: dict[Any, Reader]) -> Reader:
    """Reads a dataclass or a TypedDict."""
    cls = get_origin(hint) or hint

    def read(value: Any, path: str) -> object:
        if not isinstance(value, dict):
            _reject(value, path, "an object")
        if missing := sorted(required - value.keys()):
            raise ValueError(f"{path}.{missing[0]} is missing")
        given = {n: each(value[n], f"{path}.{n}") for n, each in fields.items() if n in value}
        return cls(**given)

    try:
        hints = get_type_hints(cls, localns={cls.__name__: cls})
    except NameError as error:
        raise TypeError(
            f"cannot resolve the annotations of {cls.__name__}: {error}. "
            "Hint: define or import that name at the top level of the module"
        ) from None
    if dataclasses.is_dataclass(cls):
        own = [field for field in dataclasses.fields(cls) if field.init]
        hints = {field.name: hints[field.name] for field in own}
        required = {f.name for f in own if f.default is f.default_factory}  # Both are MISSING.
    else:
        required = set(cls.__required_keys__)
    variables = zip(getattr(cls, "__parameters__", ()), get_args(hint), strict=False)
    known = {**known, hint: read, **{name: _reader(each, known) for name, each in variables}}
    fields = {name: _reader(each, known) for name, each in hints.items()}
    return read


def _validate(model: Any, text: str | bytes, path: str) -> object:
    try:
        if is_pydantic_1(model):
            return model.parse_raw(text)
        # An enqueue writes the names of fields, and other producers their aliases. Since 2.11.
        if "by_name" in inspect.signature(model.model_validate_json).parameters:
            return model.model_validate_json(text, by_alias=True, by_name=True)
        return model.model_validate_json(text)
    except ValueError as error:
        problems = [
            f"{'.'.join([path, *map(str, each['loc'])])}: {each['msg']}"
            for each in getattr(error, "errors", list)()
        ]
        raise ValueError(", and ".join(problems) or str(error)) from error

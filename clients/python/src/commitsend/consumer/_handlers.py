"""A table of handlers by event type."""

import inspect
from collections.abc import Callable, Generator
from types import SimpleNamespace
from typing import Any, TypeVar, get_type_hints

from .._message import require_type
from ._errors import Permanent, UnknownType, stable_text
from ._numbers import OnInexactNumber, check_numbers, require_policy
from ._payloads import payload_reader
from ._received import ReceivedMessage

Handler = Callable[[ReceivedMessage, Any], object]
Function = TypeVar("Function", bound=Callable[..., object])


class Handlers:
    """Calls the handler of each message's event type. Pass it to a consumer as its `handler`.

    A message with an unreadable payload is dead-lettered at once. An unknown type raises
    `UnknownType`. With `transactional=False`, each handler gets a `Delivery` as its `tx`.

    Args:
        on_inexact_number: What happens if a `float` cannot hold a number's digits, as in
            `ReceivedMessage.json`. A dataclass's field of type `Decimal` is always exact.
    """

    def __init__(self, *, on_inexact_number: OnInexactNumber = "warn") -> None:
        self._on_inexact_number = require_policy(on_inexact_number)
        self._by_type: dict[str, Handler] = {}
        self._otherwise: Handler | None = None

    def on(self, type: str, payload_class: object = None) -> Callable[[Function], Function]:
        """Returns a decorator that registers `handler(value, tx, message)` for an event type.

        The handler may leave out `message`, or both `tx` and `message`.

        For an `AsyncConsumer`, define every handler with `async def`. The payload is read by its
        class:

        - A dataclass or `TypedDict`: each field is checked against its annotation. A field without
          a default is required, even if it may be None. A `ValueError` from `__post_init__` makes
          the payload unreadable.
        - A pydantic model: by its own rules. Before pydantic 2.11, a version 2 model with aliases
          needs `populate_by_name` to read what `enqueue` wrote.
        - `dict`, `list` or `Any`: as decoded JSON.
        - `bytes` or `str`: the payload itself.

        A field may have these classes, those that `enqueue` encodes, `Literal` and `NewType`, or be
        a union, tuple or set of them. A union takes its first member that fits. An `int` is always
        exact.

        Args:
            type: The event type.
            payload_class: The class of `value`. The default is that parameter's annotation.

        Raises:
            TypeError: The class is missing, or cannot be read from JSON.
            ValueError: The type is already registered.
        """
        event_type = require_type(type)

        def register(handler: Function) -> Function:
            self._add(
                event_type, _typed(event_type, handler, payload_class, self._on_inexact_number)
            )
            return handler

        return register

    def ignore(self, *types: str) -> None:
        """Acknowledges messages of these types without reading them."""
        for each in types:
            self._add(require_type(each), lambda message, tx: _Ignored())

    def otherwise(self, handler: Function) -> Function:
        """Registers `handler(message, tx)` for all other types. It can be used as a decorator."""
        if not callable(handler):
            raise TypeError("handler must be a function")
        if self._otherwise is not None:
            raise ValueError("otherwise is already registered. Hint: call it once")
        self._otherwise = handler
        return handler

    def __call__(self, message: ReceivedMessage, tx: Any) -> Any:
        """Returns the handler's result, which is awaitable if the handler is async."""
        handler = self._by_type.get(message.type, self._otherwise)
        if handler is None:
            raise UnknownType(
                f'no handler for event type "{message.type}". '
                "Hint: add a handler, or ignore the type"
            )
        return handler(message, tx)

    def _add(self, event_type: str, handler: Handler) -> None:
        if event_type in self._by_type:
            raise ValueError(
                f'event type "{event_type}" is already registered. Hint: give each type one handler'
            )
        self._by_type[event_type] = handler


class _Ignored:
    """Suits both consumers: it can be awaited, but unlike a coroutine it need not be."""

    def __await__(self) -> Generator[None]:
        yield from ()


def _typed(
    event_type: str, handler: Callable[..., object], cls: object, numbers: OnInexactNumber
) -> Handler:
    parameters = inspect.signature(handler).parameters.values()
    positional = [p for p in parameters if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)]
    count = 3 if any(p.kind is p.VAR_POSITIONAL for p in parameters) else min(len(positional), 3)
    try:
        inspect.signature(handler).bind(*range(max(count, 1)))
    except TypeError:
        raise TypeError(
            f'the handler of event type "{event_type}" cannot be called. '
            "Hint: its parameters are (value, tx, message), of which the last two are optional"
        ) from None
    if cls is None:
        if not positional or positional[0].annotation is inspect.Parameter.empty:
            raise TypeError(
                f'the handler of event type "{event_type}" has no payload class. Hint: annotate '
                "its first parameter, or pass the class to `on`. `dict` takes any JSON object"
            )
        cls = _resolve(positional[0].annotation, handler)
    read = payload_reader(cls)
    name = cls.__name__ if isinstance(cls, type) else str(cls)

    def handle(message: ReceivedMessage, tx: Any) -> object:
        try:
            value = read(message)
        except (ValueError, RecursionError) as error:
            cause = stable_text(error)
            raise Permanent(
                f'the payload of event type "{event_type}" is not a valid {name}: {cause}'
            ) from error
        if not isinstance(value, bytes | str):
            check_numbers(event_type, message.payload, value, numbers)
        return handler(*(value, tx, message)[:count])

    return handle


def _resolve(annotation: object, handler: Any) -> object:
    """Evaluates one annotation. The others may use names that only a type checker imports."""
    function = inspect.unwrap(getattr(handler, "func", handler))  # `func` is a partial's.
    names = getattr(function, "__globals__", None) or vars(inspect.getmodule(function) or object)
    try:
        holder = SimpleNamespace(__annotations__={"value": annotation})
        return get_type_hints(holder, dict(names))["value"]
    except NameError as error:
        raise TypeError(
            f"cannot resolve the annotation {annotation!r}: {error}. Hint: pass the class to `on`"
        ) from None

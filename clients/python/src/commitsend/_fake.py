"""Where `commitsend.testing.FakeOutbox` takes over the package's calls."""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Protocol
from uuid import UUID

from ._message import Row


class Fake(Protocol):
    """The package's calls, without a database."""

    def enqueue(self, rows: Sequence[Row]) -> list[UUID]: ...

    def enqueue_once(self, row: Row, dedup_key: str, window: timedelta) -> UUID: ...

    def set_timer(
        self,
        name: str,
        row: Row,
        due: datetime | timedelta | None,
        schedule: tuple[str, str] | None,
        max_wait: timedelta | None,
    ) -> UUID: ...

    def cancel_timer(self, name: str) -> bool: ...

    def erase(self, subjects: Mapping[str, Any], dry_run: bool) -> dict[str, int]: ...

    def accept(self, consumer: str, message_id: UUID | str) -> bool: ...

    async def apply_once(
        self,
        connection: Any,
        consumer: str,
        message_id: UUID | str,
        handler: Callable[[Any], object],
        is_async: bool,
    ) -> bool: ...


# Only `commitsend.testing` sets it. It is global, so that a test server's threads see it too.
active: Fake | None = None

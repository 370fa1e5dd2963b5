"""The systems that are compared, and how to fill and run each.

Both workers take the same arguments:

    SYSTEM URL send FIRST COUNT RATE SIZE
        Commits the messages from number FIRST on, SIZE in a transaction. They have 300 bytes and
        4,000 keys. The transactions come at random times, with RATE messages a second on average,
        or without a pause if that is 0. Each ends by writing its first number to `sent`.
    SYSTEM URL work single|batch|latency
        Runs until SIGTERM. The handler writes each number to `effect`, in the transaction that
        completes the message. `latency` is `single`, with the peers tuned for that.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from install import Programs
from rig import Child, Command, Postgres, child, run

Mode = Literal["single", "batch", "latency"]

TABLES = """
create table sent (n int, at timestamptz default clock_timestamp());
create table effect (n int, at timestamptz default clock_timestamp());
"""
CONFIGURATION = """
[store]
url = "{url}"

[[destination]]
name = "bench"
topics = ["*"]
broker = "inbox:bench"
"""
# Each key gets a dead letter that blocks it, and a message that waits behind the letter.
BLOCK_KEYS = """
with message as (
    select key, md5('dead' || n) || md5('') || left(encode(sha256(key), 'hex'), 32) as reference
      from generate_series({first}, {last}) n, convert_to('blocked' || n, 'UTF8') key)
select count(outbox.inbox_requeue('bench', reference, 'bench', 0, 0, key, '', null, '{{}}', '', 0,
                                  null, 'blocked', null, null, 1, true, true))
  from message;
with message as (
    select key, md5('next' || n) || md5('') || left(encode(sha256(key), 'hex'), 32) as reference,
           n::bigint, convert_to(repeat('x', 300), 'UTF8') as payload,
           (extract(epoch from now()) * 1000)::bigint as created
      from generate_series({first}, {last}) n, convert_to('blocked' || n, 'UTF8') key)
select outbox.inbox_append('bench', 'setup', 'setup', 1, string_agg(reference, ''), array_agg(n),
                           array_agg(key), array_agg(payload), array_agg(''::bytea),
                           array_agg(created), null)
  from message;
"""
FILL_SIZE = 1000


@dataclass(frozen=True)
class Side:
    title: str
    system: str
    language: Literal["typescript", "go"]

    @property
    def is_ours(self) -> bool:
        return self.system == "ours"


TYPESCRIPT = Side("TypeScript", "ours", "typescript")
GO = Side("Go", "ours", "go")
PG_BOSS = Side("pg-boss", "pg-boss", "typescript")
PG_BOSS_ORDERED = Side("pg-boss with key order", "pg-boss-ordered", "typescript")
RIVER = Side("River", "river", "go")


@dataclass(frozen=True)
class Queue:
    """One side in one database."""

    programs: Programs
    server: Postgres
    side: Side
    database: str

    def create(self) -> None:
        self.server.sql(self.database, TABLES)
        if self.side.is_ours:
            run([self.programs.outbox, "migrate"], cwd=self._configured())
        else:
            run(self.sender(0, 0, 0, 1))

    def adopt(self) -> None:
        """The relay does not deliver from a copy of its store until that is adopted."""
        if self.side.is_ours:
            run([self.programs.outbox, "adopt", "--yes"], cwd=self._configured())

    def sender(self, first: int, count: int, rate: int, size: int) -> Command:
        # Our messages are the same for the consumers of both languages.
        language = "typescript" if self.side.is_ours else self.side.language
        return self._worker(language, "send", *map(str, (first, count, rate, size)))

    def fill(self, first: int, count: int) -> None:
        run(self.sender(first, count, 0, FILL_SIZE))
        self.server.sql(self.database, "vacuum analyze")

    def block_keys(self, count: int) -> None:
        steps = (
            BLOCK_KEYS.format(first=first, last=min(first + FILL_SIZE, count) - 1)
            for first in range(0, count, FILL_SIZE)
        )
        self.server.sql(self.database, "".join(steps))

    @contextmanager
    def working(self, mode: Mode) -> Iterator[list[Child]]:
        """Runs the consumer, and for our sides also the relay, with its default settings."""
        with ExitStack() as stack:
            worker = self._worker(self.side.language, "work", mode)
            children = [stack.enter_context(child(worker, self.server.directory))]
            if self.side.is_ours:
                relay: Command = [self.programs.outbox, "relay"]
                children.append(stack.enter_context(child(relay, self._configured())))
            yield children
            for each in children:
                each.check()

    def _worker(self, language: str, *arguments: str) -> Command:
        program = self.programs.go if language == "go" else self.programs.typescript
        return [*program, self.side.system, self.server.url(self.database), *arguments]

    def _configured(self) -> Path:
        directory = self.server.directory / self.database
        directory.mkdir(exist_ok=True)
        url = self.server.url(self.database)
        (directory / "outbox.toml").write_text(CONFIGURATION.format(url=url))
        return directory

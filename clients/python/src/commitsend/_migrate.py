"""Installs or upgrades the schema with the scripts that the package contains."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import cache
from importlib.resources import files

from . import _fake
from ._drivers import SyncConnection
from ._drivers.bridge import Bridge, finish
from ._errors import mysql_number
from ._sql import Query

_NO_SUCH_TABLE = 1146
# The lock that `outbox migrate` takes too.
_LOCK = "left(sha2(concat('outbox ', database()), 256), 64)"
_LOCK_SECONDS = 300
_INSTALLED = """
select database(), count(*) from information_schema.routines
where routine_schema = database() and routine_name = 'outbox_enqueue_bytes'
"""


def migrate(connection: SyncConnection, *, version: int | None = None) -> None:
    """Installs or upgrades the outbox's schema. It does nothing if the schema is current.

    Several processes can call it at once. On PostgreSQL it joins an open transaction, or else
    commits its own. On MySQL, an installation or upgrade commits an open transaction.

    Args:
        version: The schema version that the application needs. A package with an older one
            raises `ValueError` before any change. A newer one installs its own.
    """
    if _fake.active is None:
        finish(install(Bridge(connection, is_async=False), version))


def script(mysql: bool) -> str:
    """Returns the script for psql, or for the mysql client."""
    name = "schema.mysql.sql" if mysql else "schema.sql"
    return files("commitsend").joinpath(name).read_text(encoding="utf-8")


def require_version(needed: int | None, mysql: bool) -> int:
    """Returns the version of the package's schema. Raises unless that is at least `needed`."""
    own = int(re.findall(r"\d+", script(mysql).partition("\n")[0])[-1])
    if needed is not None and (type(needed) is not int or needed < 1):
        raise ValueError(f"version must be a positive integer, not {needed!r}. Hint: pass {own}")
    if needed is not None and needed > own:
        raise ValueError(
            f"this migration needs schema version {needed}, and the package has version {own} for "
            f"{'MySQL' if mysql else 'PostgreSQL'}. Hint: upgrade commitsend"
        )
    return own


@cache
def mysql_tables() -> frozenset[str]:
    """Returns the names of the outbox's tables on MySQL."""
    created = r"(?m)^create table if not exists (\w+)"
    return frozenset(re.findall(created, script(mysql=True)))


async def install(db: Bridge, version: int | None = None) -> None:
    """`migrate` for any connection."""
    # MySQL's DDL would destroy a savepoint.
    async with db.transaction(savepoint=False):
        mysql = await db.is_mysql()
        own = require_version(version, mysql)
        if mysql:
            await _install_on_mysql(db, own)
        else:
            await db.execute(script(mysql=False))


async def _install_on_mysql(db: Bridge, version: int) -> None:
    _, _, body = script(mysql=True).partition("\ndelimiter $$\n")
    if await _is_current(db, version):
        return
    # An open transaction would block the lock's holder, and then hide what that has installed.
    await db.execute("commit")
    if (await db.fetch(Query(f"select get_lock({_LOCK}, {_LOCK_SECONDS})")))[0][0] != 1:
        raise TimeoutError(
            f"another migration of this database has not finished in {_LOCK_SECONDS} s. "
            "Hint: wait for it, then migrate again"
        )
    async with _then(db, f"do release_lock({_LOCK})"):
        if await _is_current(db, version):
            return
        save, *statements, restore, _ = body.rpartition("delimiter ;")[0].split("$$\n")
        await db.execute(save)
        async with _then(db, restore):
            for statement in statements:
                await db.execute(statement)


async def _is_current(db: Bridge, version: int) -> bool:
    database, routines = (await db.fetch(Query(_INSTALLED)))[0]
    if database is None:
        raise ValueError("the connection has no database. Hint: name one when you connect")
    if not routines:
        return False
    try:
        rows = await db.fetch(Query("select coalesce(max(version), 0) from outbox_migrations"))
    except Exception as error:
        if mysql_number(error) != _NO_SUCH_TABLE:
            raise
        return False
    return bool(rows[0][0] >= version)


@asynccontextmanager
async def _then(db: Bridge, statement: str) -> AsyncIterator[None]:
    """Runs `statement` after the block, also if that fails."""
    try:
        yield
    except BaseException:
        with suppress(Exception):  # The connection is lost, and the first error explains more.
            await db.execute(statement)
        raise
    await db.execute(statement)

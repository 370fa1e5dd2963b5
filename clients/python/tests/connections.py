"""Every kind of connection, on PostgreSQL, MySQL and SQLite, behind one awaitable interface."""

import sqlite3
from contextlib import AsyncExitStack, asynccontextmanager, closing
from types import SimpleNamespace

import pymysql
import sqlalchemy
from django.db import connections, transaction
from memory import done
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from test_drivers import connect, enter

import commitsend
from commitsend import aio

MYSQL = ["mysql-pymysql", "mysql-sqlalchemy", "mysql-sqlalchemy-async"]
SQLITE = ["sqlite-sqlite3", "sqlite-sqlalchemy", "sqlite-sqlalchemy-async", "sqlite-django"]


async def _connect(stack, kind, target):
    database, _, library = kind.partition("-")
    if database not in ("mysql", "sqlite"):
        return (await connect(stack, kind, target, False))[0]
    if library == "pymysql":
        return stack.enter_context(pymysql.connect(**target))
    if library == "sqlite3":
        return stack.enter_context(closing(sqlite3.connect(":memory:")))
    if library == "django":
        return connections["sqlite"]
    is_async = "async" in kind
    drivers = {"mysql": ("pymysql", "asyncmy"), "sqlite": ("pysqlite", "aiosqlite")}
    options = {name: value for name, value in target.items() if name != "ssl_disabled"}
    engine = (create_async_engine if is_async else sqlalchemy.create_engine)(
        f"{database}+{drivers[database][is_async]}://", connect_args=options
    )
    stack.push_async_callback(lambda: done(engine.dispose()))
    return await enter(stack, (AsyncSession if is_async else orm.Session)(engine))


@asynccontextmanager
async def opened(kind, target):
    """`target` is a PostgreSQL URL, or else the arguments of the driver's `connect`."""
    is_async = "async" in kind

    async def query(tx, sql):
        """Returns the first column."""
        if "sqlalchemy" in kind:
            result = await done(tx.execute(sqlalchemy.text(sql)))
            return result.scalars().all() if result.returns_rows else []
        if "asyncpg" in kind:
            return [row[0] for row in await tx.fetch(sql)]
        cursor = tx.cursor()
        await done(cursor.execute(sql))
        rows = await done(cursor.fetchall()) if cursor.description else []
        await done(cursor.close())
        return [next(iter(row.values() if isinstance(row, dict) else row)) for row in rows]

    async def call(tx, name, *arguments, **options):
        function = getattr(aio if is_async else commitsend, name)
        if kind == "mysql-sqlalchemy-async" and name != "migrate":
            return await tx.run_sync(getattr(commitsend, name), *arguments, **options)
        return await done(function(tx, *arguments, **options))

    @asynccontextmanager
    async def rolled_back():
        """A transaction, as a test's fixture opens it."""
        if "django" in kind:
            with transaction.atomic(using=tx.alias):
                yield
                transaction.set_rollback(True, using=tx.alias)
            return
        if kind.startswith("asyncpg"):
            await (block := tx.transaction()).start()
            yield
            await block.rollback()
            return
        await query(tx, "begin" if kind in ("mysql-pymysql", "sqlite-sqlite3") else "select 1")
        yield
        await done(tx.rollback())

    async with AsyncExitStack() as stack:
        stack.callback(connections.close_all if "django" in kind else lambda: None)
        tx = await _connect(stack, kind, target)
        yield SimpleNamespace(
            tx=tx, kind=kind, is_async=is_async, query=query, call=call, rolled_back=rolled_back
        )

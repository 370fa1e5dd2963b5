"""One application for each driver and ORM, with settings that the package must keep."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import asyncpg
import psycopg
import psycopg2
import pymysql
import sqlalchemy
from django.db import connections
from django.db.transaction import atomic, set_rollback
from memory import done
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from sqlalchemy import orm
from sqlalchemy.ext import asyncio as orm_asyncio
from test_drivers import asyncpg_options, enter

import commitsend
from commitsend import aio
from commitsend.consumer import AsyncDatabase, Database

LIBRARIES = [
    "psycopg",
    "psycopg2",
    "django",
    "sqlalchemy-psycopg",
    "sqlalchemy-psycopg2",
    "async-psycopg",
    "async-asyncpg",
    "async-sqlalchemy-asyncpg",
    "mysql-pymysql",
    "mysql-django",
    "mysql-sqlalchemy-pymysql",
    "mysql-async-sqlalchemy-asyncmy",
]
# Neither is its server's default.
POSTGRES_LEVEL, MYSQL_LEVEL = "repeatable read", "read committed"


class Base(orm.DeclarativeBase):
    pass


class Effect(Base):
    __tablename__ = "effect"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    note: orm.Mapped[str]


@dataclass
class Application:
    library: str
    database: Any
    # A connection, or a scoped session.
    tx: Any
    # What the application's services reach the database through, if that is not an argument.
    ambient: Callable[[], Any] | None = None

    @property
    def is_async(self) -> bool:
        return "async" in self.library

    @property
    def is_mysql(self) -> bool:
        return self.library.startswith("mysql")

    @property
    def has_sessions(self) -> bool:
        return "sqlalchemy" in self.library

    async def query(self, tx: Any, sql: str) -> list[Any]:
        """Returns the first column."""
        if self.has_sessions:
            result = await done(tx.execute(sqlalchemy.text(sql)))
            return result.scalars().all() if result.returns_rows else []
        if "asyncpg" in self.library:
            return [row[0] for row in await tx.fetch(sql)]
        async with AsyncExitStack() as stack:
            cursor = await enter(stack, tx.cursor())
            await done(cursor.execute(sql))
            return [row[0] for row in await done(cursor.fetchall())] if cursor.description else []

    async def call(self, name: str, *arguments: object, **options: object) -> Any:
        if self.is_async and self.is_mysql:
            return await self.tx().run_sync(getattr(commitsend, name), *arguments, **options)
        function = getattr(aio if self.is_async else commitsend, name)
        return await done(function(self.tx, *arguments, **options))

    @asynccontextmanager
    async def rollback_fixture(self, **session_options: object) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            if self.has_sessions:
                factory = self.tx.session_factory
                connection = await enter(stack, factory.kw["bind"].connect())
                await done(connection.begin())
                self.tx.registry.set(factory(bind=connection, **session_options))
                stack.push_async_callback(lambda: done(self.tx.remove()))
            elif "django" in self.library:
                stack.enter_context(atomic(self.tx.alias))
                stack.callback(set_rollback, True, self.tx.alias)
            elif "asyncpg" in self.library:
                await (block := self.tx.transaction()).start()
                stack.push_async_callback(block.rollback)
            else:
                stack.push_async_callback(lambda: done(self.tx.rollback()))
            yield


async def open_application(stack: AsyncExitStack, library: str, target: Any) -> Application:
    """`target` is a PostgreSQL URL, or else the arguments of `pymysql.connect`."""
    options = _connect_options(library, target)
    if "sqlalchemy" in library:
        return _with_sqlalchemy(stack, library, options)
    if "django" in library:
        return _with_django(stack, library, options)
    connect, database = {
        "psycopg": (psycopg.connect, partial(Database.psycopg, "")),
        "psycopg2": (psycopg2.connect, partial(Database.psycopg2, "")),
        "async-psycopg": (psycopg.AsyncConnection.connect, partial(AsyncDatabase.psycopg, "")),
        "async-asyncpg": (asyncpg.connect, AsyncDatabase.asyncpg),
        "mysql-pymysql": (pymysql.connect, Database.pymysql),
    }[library]
    tx = await done(connect(**options))
    stack.push_async_callback(lambda: done(tx.close()))
    return Application(library, database(**options), tx)


def _connect_options(library: str, target: Any) -> dict[str, Any]:
    if library.startswith("mysql"):
        setup = "set @application = 'shop', transaction_isolation = 'READ-COMMITTED'"
        unknown = "ssl_disabled" if "asyncmy" in library else None
        return {name: target[name] for name in target if name != unknown} | {"init_command": setup}
    if "asyncpg" in library:
        settings = {"application_name": "shop", "default_transaction_isolation": POSTGRES_LEVEL}
        return asyncpg_options(target) | {"server_settings": settings}
    level = r"-c default_transaction_isolation=repeatable\ read"
    return conninfo_to_dict(make_conninfo(target, application_name="shop", options=level))


def _with_sqlalchemy(stack: AsyncExitStack, library: str, options: dict[str, Any]) -> Application:
    is_mysql, is_async = library.startswith("mysql"), "async" in library
    engine = (orm_asyncio.create_async_engine if is_async else sqlalchemy.create_engine)(
        f"{'mysql' if is_mysql else 'postgresql'}+{library.rpartition('-')[2]}://",
        connect_args=options,
        isolation_level=(MYSQL_LEVEL if is_mysql else POSTGRES_LEVEL).upper(),
    )
    stack.push_async_callback(lambda: done(engine.dispose()))

    class ShopSession(orm.Session):
        pass

    @sqlalchemy.event.listens_for(ShopSession, "transient_to_pending")
    def sign(session: orm.Session, effect: Effect) -> None:
        effect.note = effect.note.format(**session.info, expires=session.expire_on_commit)

    own = {"expire_on_commit": False, "info": {"tenant": "acme"}}
    if is_async:
        factory = orm_asyncio.async_sessionmaker(engine, sync_session_class=ShopSession, **own)
        scoped = orm_asyncio.async_scoped_session(factory, asyncio.current_task)
    else:
        scoped = orm.scoped_session(orm.sessionmaker(engine, class_=ShopSession, **own))
    stack.push_async_callback(lambda: done(scoped.remove()))
    database = (AsyncDatabase if is_async else Database).sqlalchemy(scoped)
    return Application(library, database, scoped, scoped)


def _with_django(stack: AsyncExitStack, library: str, options: dict[str, Any]) -> Application:
    pymysql.install_as_MySQLdb()
    backend, name = ("mysql", "database") if "mysql" in library else ("postgresql", "dbname")
    own = {"ENGINE": f"django.db.backends.{backend}", "NAME": options.pop(name), "OPTIONS": options}
    connections.settings["shop"] = connections.configure_settings({"default": own})["default"]
    stack.callback(connections.settings.pop, "shop")
    stack.callback(connections.__delitem__, "shop")
    stack.callback((tx := connections["shop"]).close)
    return Application(library, Database.django("shop"), tx, lambda: connections["shop"])

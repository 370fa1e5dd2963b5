"""`migrate` through each driver."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pymysql
import pytest
from connections import MYSQL, opened

import commitsend
from commitsend import _migrate

POSTGRES = [
    "psycopg",
    "psycopg-async",
    "psycopg2",
    "asyncpg",
    "sqlalchemy-session-psycopg2",
    "sqlalchemy-async-connection-asyncpg",
]
OUR_SCHEMA = "select 1 from pg_namespace where nspname = 'outbox'"
SETTINGS = (
    "select concat_ws(' ', @@sql_mode, @@character_set_client, @@character_set_results,"
    " @@collation_connection, @@autocommit, release_all_locks())"
)


@pytest.mark.parametrize("kind", [*POSTGRES, *MYSQL])
def test_migrate_commits_the_schema_and_keeps_the_session(kind, new_database, new_mysql):
    is_mysql = kind in MYSQL
    target = {**new_mysql(), "charset": "latin1"} if is_mysql else new_database(install=False)
    settings = SETTINGS if is_mysql else "select current_setting('search_path')"

    async def main():
        async with opened(kind, target) as db:
            async with db.rolled_back():
                before = await db.query(db.tx, settings)
            with pytest.raises(ValueError, match=r"needs schema version 999.*Hint: upgrade"):
                await db.call(db.tx, "migrate", version=999)
            async with db.rolled_back():
                assert await db.query(db.tx, "show tables" if is_mysql else OUR_SCHEMA) == []
            await db.call(db.tx, "migrate", version=6 if is_mysql else 30)
            async with db.rolled_back():
                assert await db.query(db.tx, settings) == before
                await db.call(db.tx, "enqueue", "t", 1)
                await db.call(db.tx, "migrate")  # The schema is current, so this commits nothing.
            table = "outbox_message" if is_mysql else "outbox.message"
            assert await db.query(db.tx, f"select count(*) from {table}") == [0]

    asyncio.run(main())


def test_migrate_joins_an_open_transaction_on_postgresql(new_database):
    with psycopg.connect(new_database(install=False)) as connection:
        with connection.transaction(force_rollback=True):
            commitsend.migrate(connection)
            assert commitsend.enqueue(connection, "t", 1)
        assert connection.execute("select to_regnamespace('outbox')").fetchone() == (None,)


def test_failure_on_mysql_restores_the_session_and_others_finish_together(new_mysql):
    options = {**new_mysql(), "charset": "latin1"}

    def migrate(_):
        with pymysql.connect(**options) as connection:
            commitsend.migrate(connection)
            return commitsend.enqueue(connection, "t", 1)

    with pymysql.connect(**options) as connection, connection.cursor() as cursor:
        cursor.execute(SETTINGS)
        before = cursor.fetchone()
        cursor.execute("create table outbox_migrations (version int)")
        with pytest.raises(pymysql.MySQLError, match="Column count"):
            commitsend.migrate(connection)
        cursor.execute(SETTINGS)
        assert cursor.fetchone() == before
        cursor.execute("drop table outbox_migrations")
        with ThreadPoolExecutor(3) as pool:
            assert len(set(pool.map(migrate, range(3)))) == 3
        cursor.execute("show tables")
        assert {name for (name,) in cursor.fetchall()} == _migrate.mysql_tables()

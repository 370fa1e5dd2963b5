"""Which tables autogenerate may drop on MySQL."""

import re
from typing import Any

import pymysql
import sqlalchemy
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext

import commitsend
from commitsend import _migrate
from commitsend.alembic import include_object

OWN = {
    "outbox_events": "(id int)",
    "outbox_jobs": "(name varchar(9)) row_format = dynamic",
    "outbox_inbox_notes": "(note text)",
    "orders": "(id int) row_format = dynamic",
}


def test_filter_recognizes_tables_that_the_package_does_not_list(new_mysql: Any) -> None:
    options = new_mysql()
    with pymysql.connect(**options, autocommit=True) as connection:
        commitsend.migrate(connection)
        # Each table of the schema must look like one of a later release.
        for name in _migrate.mysql_tables() - {"outbox_migrations"}:
            connection.query(
                f"create table {re.sub('^outbox_', 'outbox_later_', name)} like {name}"
            )
        for name, definition in OWN.items():
            connection.query(f"create table {name} {definition}")
    engine = sqlalchemy.create_engine(
        "mysql+pymysql://", connect_args=options, poolclass=sqlalchemy.NullPool
    )
    with engine.connect() as connection:
        context = MigrationContext.configure(connection, opts={"include_object": include_object})
        changes = compare_metadata(context, sqlalchemy.MetaData())
    assert {change[1].name for change in changes if change[0] == "remove_table"} == set(OWN)

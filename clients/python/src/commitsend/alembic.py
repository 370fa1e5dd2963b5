"""Installs the schema from an Alembic revision, and hides it from autogenerate."""

from alembic import op

from . import _migrate
from ._drivers.bridge import Bridge, finish
from ._drivers.sqlalchemy import MYSQL_DIALECTS

__all__ = ["include_object", "migrate"]


def migrate(*, version: int | None = None) -> None:
    """Installs or upgrades the schema. Call it in a revision's `upgrade`.

    In offline mode (`--sql`) it prints the script. On SQLite it does nothing, so that tests with
    `commitsend.testing.FakeOutbox` can run the revisions. For `version`, see `commitsend.migrate`.
    """
    context = op.get_context()
    if context.dialect.name == "sqlite":
        return
    if context.as_sql:
        mysql = context.dialect.name in MYSQL_DIALECTS
        _migrate.require_version(version, mysql)
        context.impl.static_output(_migrate.script(mysql))
    else:
        finish(_migrate.install(Bridge(op.get_bind(), is_async=False), version))


def include_object(
    item: object, name: str | None, type_: str, reflected: bool, compare_to: object
) -> bool:
    """Returns False for the outbox's tables. Pass it to `context.configure` in `env.py`."""
    if type_ != "table" or not reflected or compare_to is not None:
        return True
    return getattr(item, "schema", None) != "outbox" and name not in _migrate.mysql_tables()

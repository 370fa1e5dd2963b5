"""Installs the schema `outbox`, or upgrades it to the version in this package.

Django runs a migration once, so each new schema version needs a new migration like this one.
"""

from importlib.resources import files

from django.db import migrations
from django.db.backends.base.schema import BaseDatabaseSchemaEditor


def install(_apps: object, editor: BaseDatabaseSchemaEditor) -> None:
    if editor.connection.vendor == "postgresql":
        script = files("commitsend").joinpath("schema.sql").read_text(encoding="utf-8")
        with editor.connection.cursor() as cursor:
            cursor.execute(script)


class Migration(migrations.Migration):
    initial = True

    # Reversing keeps the schema, because it may hold unsent messages.
    operations = (migrations.RunPython(install, migrations.RunPython.noop),)

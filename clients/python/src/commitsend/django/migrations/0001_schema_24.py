"""Installs the schema `outbox`, or upgrades it to the version in this package.

Django runs a migration once, so each new schema version needs a new migration like this one.
"""

from django.db import migrations
from django.db.backends.base.schema import BaseDatabaseSchemaEditor

from commitsend.django.apps import install_schema


def install(_apps: object, editor: BaseDatabaseSchemaEditor) -> None:
    if editor.connection.vendor == "postgresql":  # On MySQL, `pre_migrate` has done it.
        install_schema(editor.connection)


class Migration(migrations.Migration):
    initial = True

    # Reversing keeps the schema, because it may hold unsent messages.
    operations = (migrations.RunPython(install, migrations.RunPython.noop),)

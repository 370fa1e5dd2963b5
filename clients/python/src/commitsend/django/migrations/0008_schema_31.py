"""Upgrades the schema `outbox` to the version in this package."""

from importlib import import_module

from django.db import migrations

# The module's name starts with a digit, so an import statement cannot name it.
install = import_module(".0001_schema_24", __package__).install


class Migration(migrations.Migration):
    dependencies = (("commitsend", "0007_schema_30"),)

    operations = (migrations.RunPython(install, migrations.RunPython.noop),)

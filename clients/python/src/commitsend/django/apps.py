"""The Django app."""

from django.apps import AppConfig
from django.db import connections, router
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.loader import MigrationLoader
from django.db.models.signals import pre_migrate

from .._drivers.bridge import Bridge, finish
from .._migrate import install


class CommitsendConfig(AppConfig):
    """An app without models. It installs the outbox's schema."""

    name = "commitsend.django"
    label = "commitsend"

    def ready(self) -> None:
        pre_migrate.connect(_before_migrations, sender=self)


def install_schema(connection: BaseDatabaseWrapper) -> None:
    """`commitsend.migrate`, also while a fake is active: Django records a migration as applied."""
    finish(install(Bridge(connection, is_async=False)))


def _before_migrations(sender: AppConfig, using: str, **_: object) -> None:
    """Covers what the app's migrations cannot.

    They follow PostgreSQL's schema versions, not MySQL's, and test settings may disable them.
    """
    vendor = connections[using].vendor
    disabled = MigrationLoader.migrations_module(sender.label)[0] is None
    is_needed = vendor == "mysql" or (vendor == "postgresql" and disabled)
    if is_needed and router.allow_migrate(using, sender.label):
        install_schema(connections[using])

"""The Django app."""

from django.apps import AppConfig


class CommitsendConfig(AppConfig):
    """An app without models. Its migration installs the schema `outbox`."""

    name = "commitsend.django"
    label = "commitsend"

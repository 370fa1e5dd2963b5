import re
import unittest
from pathlib import Path
from uuid import uuid4

import pytest
import scenarios
from django.core.management import call_command
from django.db import NotSupportedError, connection, connections, transaction
from django.db.migrations.loader import MigrationLoader
from django.test import TestCase, override_settings
from memory import blocking

from commitsend import Message, NoTransactionError
from commitsend import django as functions
from commitsend.django import AmbiguousDatabaseWarning, accept, apply_once, enqueue, enqueue_many
from commitsend.testing import capture, pending_timer

pytestmark = pytest.mark.usefixtures("django_databases")


def migrate(alias, *target):
    call_command("migrate", *target, database=alias, verbosity=0)


def value(alias, sql):
    with connections[alias].cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


class OnlyDefault:
    def allow_migrate(self, db, app_label, **hints):
        return db == "default"


def test_migration_and_functions_follow_the_alias(name):
    with override_settings(DATABASE_ROUTERS=[OnlyDefault()]):
        migrate("other")
    assert value("other", "select to_regnamespace('outbox')") is None
    migrate("other", "commitsend", "zero")
    migrate("other")

    id = uuid4()
    with capture(connection) as in_default, capture(connections["other"]) as in_other:
        with transaction.atomic(), pytest.raises(NoTransactionError):
            enqueue("t", 0, using="other")
        with transaction.atomic(using="other"):
            enqueue_many([Message("t", 1), Message("t", 2)], using="other")
            assert accept(name, id, using="other")
        assert not apply_once(name, id, lambda: enqueue("t", 3, using="other"), using="other")
        assert apply_once(name, id, lambda: enqueue("t", 4))
    assert [m.json() for m in in_other] == [1, 2]
    assert [m.json() for m in in_default] == [4]

    migrate("other", "commitsend", "zero")
    assert value("other", "select count(*) from outbox.message") == 2


def test_enqueue_without_an_alias_warns_inside_another_databases_block(monkeypatch, name):
    # The outer blocks are those that ATOMIC_REQUESTS opens.
    for alias in ("default", "other"):
        monkeypatch.setitem(connections[alias].settings_dict, "ATOMIC_REQUESTS", True)
    with capture(connection) as sent, transaction.atomic(), transaction.atomic(using="other"):
        enqueue("t", 1)
        with transaction.atomic(using="other"):
            with pytest.warns(AmbiguousDatabaseWarning, match='pass using="other"') as warned:
                enqueue("t", 2)
            assert [warning.filename for warning in warned] == [__file__]
            with pytest.raises(AmbiguousDatabaseWarning):  # This suite makes warnings errors.
                enqueue("t", 4)
            with pytest.warns(AmbiguousDatabaseWarning):
                assert accept(name, uuid4())
            enqueue("t", 3, using="default")
    assert [m.json() for m in sent] == [1, 2, 3]


def test_commit_hook_cannot_enqueue():
    with pytest.raises(NoTransactionError), transaction.atomic():
        transaction.on_commit(lambda: enqueue("t", 1))


def test_apply_once_raises_if_the_handler_asks_for_a_rollback(name):
    with pytest.raises(transaction.TransactionManagementError):
        apply_once(name, uuid4(), lambda: transaction.set_rollback(True))


def test_last_migration_is_named_after_the_schema_version():
    migrate("default")  # The schema is already installed there.
    version = value("default", "select outbox.schema_version()")
    [(_, last)] = MigrationLoader(None).graph.leaf_nodes("commitsend")
    assert last.endswith(f"_schema_{version}"), "add a Django migration for the new version"


def test_other_vendors_are_not_migrated_and_cannot_enqueue():
    migrate("sqlite")
    assert connections["sqlite"].introspection.table_names() == ["django_migrations"]
    with pytest.raises(NotSupportedError, match="needs PostgreSQL"):
        enqueue("t", 1, using="sqlite")


def test_test_case_sees_its_messages_and_rolls_them_back(observer, name):
    class Case(TestCase):
        databases = frozenset({"default", "other"})

        def test(self):
            with capture(connection) as sent:
                enqueue("t", 1)
                assert apply_once(name, uuid4(), lambda: enqueue("t", 2))
            assert [m.json() for m in sent] == [1, 2]

    with capture(observer) as committed:
        result = unittest.TestSuite([Case("test")]).run(unittest.TestResult())
    assert (result.testsRun, result.errors, result.failures, committed) == (1, [], [], [])


def test_documented_code_enqueues_an_order():
    page = (Path(__file__).parents[3] / "docs/clients/python.md").read_text("utf-8")
    [code] = [b for b in re.findall(r"```python\n(.*?)```", page, re.S) if "atomic" in b]
    with capture(connection) as sent:
        exec(code, {})
    assert [(m.topic, m.type, m.json()) for m in sent] == [("orders", "order.placed", {"id": 42})]


def test_timers_enqueue_once_and_erase_follow_the_alias():
    async def call(name, *args, **options):
        if name == "pending_timer":
            return pending_timer(connections["other"], *args)
        return getattr(functions, name)(*args, using="other", **options)

    migrate("other")
    with transaction.atomic(using="other"):
        with pytest.raises(NoTransactionError, match=r'^cancel_timer .*using="other"'):
            functions.cancel_timer("n")
        blocking(scenarios.timers)(call)
        blocking(scenarios.once_and_erase)(call)

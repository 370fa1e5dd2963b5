"""A Django project migrates and runs its tests on PostgreSQL, on MySQL, and with the fake."""

import os
import re
from urllib.parse import urlsplit

import pytest

from python_project import (  # noqa: F401
    CACHED,
    MANUAL,
    current_version,
    documented,
    empty,
    oldest_python,
    python,
)
from support import run, variable

pytestmark = pytest.mark.xdist_group("python")

MANAGE = """
import multiprocessing, os, sys
import pymysql
from django.core.management import execute_from_command_line
pymysql.install_as_MySQLdb()
os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
if __name__ == "__main__":
    multiprocessing.set_start_method(os.environ.get("START_METHOD", "fork"))
    execute_from_command_line(sys.argv)
"""
MODELS = """
from django.db import models
class Coupon(models.Model):
    id = models.AutoField(primary_key=True)
    label = models.TextField()
"""
MIGRATION = """
from django.db import migrations, models
def session(editor):
    if editor.connection.vendor == "mysql":
        with editor.connection.cursor() as cursor:
            cursor.execute("select @@sql_mode = @@global.sql_mode, release_all_locks()")
            assert cursor.fetchone() == (1, 0)
class Migration(migrations.Migration):
    dependencies = [("commitsend", "0001_schema_24")]
    operations = [
        migrations.CreateModel("Coupon", [
            ("id", models.AutoField(primary_key=True, serialize=False)),
            ("label", models.TextField()),
        ]),
        migrations.RunSQL("insert into shop_coupon (label) values ('10% für 🦀')", ""),
        migrations.RunPython(lambda apps, editor: session(editor), migrations.RunPython.noop),
    ]
"""
# Each test fails if another one's timer, dedup key or inbox entry has leaked into it.
TESTS = """
from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from commitsend import django as commitsend
from commitsend.consumer import Handlers
from django.db import transaction
from django.test import TestCase
from shop.models import Coupon

HOUR, DAY = timedelta(hours=1), timedelta(days=1)
handlers = Handlers()

@dataclass
class Order:
    id: int

@handlers.on("order.placed")
def reward(order: Order):
    Coupon.objects.create(label=order.id)

class Checks:
    def test_one(self):
        self.outbox.subscribe(handlers, "orders")
        placed = {"type": "order.placed"}
        with transaction.atomic():
            assert not commitsend.cancel_timer("left")
            assert commitsend.accept("billing", UUID(int=1))
            commitsend.enqueue_once("orders", Order(1), dedup_key=1, dedup_window=DAY, **placed)
            commitsend.set_timer("due", "orders", Order(2), after=HOUR, **placed)
            commitsend.set_timer("left", "orders", Order(3), after=DAY, **placed)
        self.outbox.advance(HOUR)
        assert self.outbox.drain(twice=True) == 2
        assert Coupon.objects.filter(label__in=["1", "2", "3"]).count() == 2

    test_two = test_one

class TestCommitting(Checks, OutboxTestCase):
    pass

class TestRollingBack(Checks, TestCase):
    @classmethod
    def setUpTestData(cls):
        assert commitsend.accept("class", UUID(int=1))

    def setUp(self):
        self.outbox = TestOutbox(connection)

class TestRollingBackAgain(TestRollingBack):
    pass
"""
SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}


def settings_of(database):
    server = urlsplit(database.url)
    return {
        "ENGINE": f"django.db.backends.{'mysql' if database.is_mysql else 'postgresql'}",
        "NAME": database.name,
        "USER": server.username,
        "PASSWORD": server.password or "",
        "HOST": server.hostname,
        "PORT": server.port,
        "OPTIONS": {"charset": "utf8mb4"} if database.is_mysql else {},
        "TEST": {"CHARSET": "utf8mb4"} if database.is_mysql else {},
    }


def create_project(directory, database, more=""):
    apps = ["commitsend.django", "shop"]
    files = {
        "manage.py": MANAGE,
        "settings.py": f"INSTALLED_APPS = {apps}\nDATABASES = {{'default': {database}}}\n{more}\n",
        "shop/__init__.py": "",
        "shop/models.py": MODELS,
        "shop/migrations/__init__.py": "",
        "shop/migrations/0001_initial.py": MIGRATION,
        "test_shop.py": documented("TransactionTestCase") + TESTS,
    }
    (directory / "shop/migrations").mkdir(parents=True)
    for name, text in files.items():
        (directory / name).write_text(text)


def one_line(name):
    return re.search(f"`({name} = .*?)`", MANUAL)[1]


@pytest.fixture
def manage(python, tmp_path):  # noqa: F811
    # Django clones a MySQL database with mysqldump, which lies beside the client.
    programs = os.path.dirname(variable("OUTBOX_TEST_MYSQL_CLIENT"))
    path = f"{programs}{os.pathsep}{os.environ['PATH']}"
    return lambda *command, **more: run(
        python, "manage.py", *command, cwd=tmp_path, PATH=path, **CACHED, **more
    )


def test_suite_runs_in_parallel(manage, empty, tmp_path):  # noqa: F811
    create_project(tmp_path, settings_of(empty))
    assert "Found 6 test(s)" in manage("test", "--noinput", "--parallel=2")


def test_suite_runs_with_kept_databases_and_without_migrations(manage, empty, tmp_path):  # noqa: F811
    create_project(tmp_path, settings_of(empty))
    for options in (["--keepdb"], ["--keepdb"], []):  # The last run drops the databases.
        assert "Found 6 test(s)" in manage("test", "--noinput", "--parallel=2", *options)
    with (tmp_path / "settings.py").open("a") as settings:
        settings.write("DATABASES['default']['TEST']['MIGRATE'] = False")
    assert "Found 6 test(s)" in manage("test", "--noinput")


@pytest.mark.parametrize("mode", ["serial", "spawn", "fork"])
def test_one_line_runs_a_suite_on_sqlite(manage, mode, tmp_path):
    create_project(tmp_path, SQLITE, one_line("TEST_RUNNER"))
    # Without the manual's cleanup, only the runner keeps the tests apart.
    tests = tmp_path / "test_shop.py"
    tests.write_text(tests.read_text().replace("self.addCleanup(self.outbox.reset)", ""))
    options = [] if mode == "serial" else ["--parallel=2"]
    method = "spawn" if mode == "spawn" else "fork"
    assert "Found 6 test(s)" in manage("test", *options, START_METHOD=method)


def test_one_line_runs_a_pytest_django_suite_on_sqlite(oldest_python, tmp_path):  # noqa: F811
    create_project(tmp_path, SQLITE)
    (tmp_path / "conftest.py").write_text(one_line("pytest_plugins"))
    tests = tmp_path / "test_shop.py"
    tests.write_text(tests.read_text().replace("self.addCleanup(self.outbox.reset)", ""))
    assert "6 passed" in run(oldest_python, "-m", "pytest", "--ds=settings", cwd=tmp_path, **CACHED)


def test_migrate_upgrades_and_disturbs_no_other_command(manage, empty, tmp_path):  # noqa: F811
    create_project(tmp_path, settings_of(empty))
    empty.install_older_schema(tmp_path)
    manage("migrate")
    assert empty.version() == current_version(empty)
    assert empty.value("select label from shop_coupon") == "10% für 🦀"
    assert "No changes detected" in manage("makemigrations", "--check")
    manage("migrate", "--check")
    manage("flush", "--noinput")
    assert empty.version() == current_version(empty)

    # On MySQL, that is a project which applied the app's migrations when they did nothing.
    if not empty.is_mysql:
        manage("migrate", "commitsend", "zero")
    empty.uninstall()
    manage("migrate")
    assert empty.version() == current_version(empty)

"""The Python package with its oldest libraries, and with several processes that migrate at once."""

import glob
import os
import re
import shutil
import socket
import subprocess
import tempfile
import tomllib
from contextlib import ExitStack
from pathlib import Path

import psycopg
import pytest

from python_project import CACHED, OLDEST, PACKAGE, EmptyMySql, oldest_python  # noqa: F401
from support import build, run

pytestmark = pytest.mark.xdist_group("python")

PROCESSES = 4
# Connects, and waits for the end of its input so that all start together.
MIGRATE = """
import sys
import commitsend, sqlalchemy
with sqlalchemy.create_engine(sys.argv[1]).connect() as connection:
    print("connected", flush=True)
    sys.stdin.read()
    commitsend.migrate(connection)
    commitsend.enqueue(connection, "orders", 1)
"""


def test_oldest_libraries_are_the_lower_bounds_of_the_extras():
    project = tomllib.loads((PACKAGE / "pyproject.toml").read_text())["project"]
    tested = [re.sub(r"\[.*]", "", each).replace("-sdk", "-api") + "." for each in OLDEST]
    for [requirement] in project["optional-dependencies"].values():
        bound = re.sub(r"\[.*]", "", requirement).replace(">=", "==") + "."
        assert any(each.startswith(bound) for each in tested), requirement


def test_package_passes_its_tests_with_the_oldest_libraries(oldest_python):  # noqa: F811
    options = ["-p", "no:django", "-p", "no:cacheprovider", "-Wignore::DeprecationWarning"]
    assert " passed" in run(oldest_python, "-m", "pytest", *options, cwd=PACKAGE, **CACHED)


@pytest.fixture
def new_cluster(spawn):
    """The address of a PostgreSQL server that has none of the outbox's roles."""
    initdb = shutil.which("initdb") or max(glob.glob("/usr/lib/postgresql/*/bin/initdb"))
    user = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"] * (os.geteuid() == 0)
    with tempfile.TemporaryDirectory() as data, socket.socket() as reserved:
        if user:
            shutil.chown(data, "nobody")
        # PostgreSQL sets SO_REUSEADDR too, so it can listen on the port that this socket reserves.
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        run(*user, initdb, "-U", "postgres", "--auth=trust", "-E", "UTF8", "-N", data, cwd=data)
        options = ["-D", data, "-h", "127.0.0.1", "-p", str(port), "-k", "", "-F"]
        server = spawn(*user, Path(initdb).resolve().with_name("postgres"), *options)
        status = Path(data) / "postmaster.pid"
        server.until(lambda: status.exists() and "\nready" in status.read_text(), "it is ready")
        yield f"postgres@127.0.0.1:{port}"
        server.stop()


def migrate_at_once(urls):
    build(PACKAGE)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    pipes["env"] = os.environ | CACHED
    with ExitStack() as stack:
        command = [PACKAGE / ".venv/bin/python", "-c", MIGRATE]
        children = [stack.enter_context(subprocess.Popen([*command, url], **pipes)) for url in urls]
        assert [child.stdout.readline() for child in children] == ["connected\n"] * len(urls)
        for child in children:
            child.stdin.close()
    assert [child.returncode for child in children] == [0] * len(urls)


def test_processes_migrate_their_databases_of_a_new_cluster_at_once(new_cluster):
    with psycopg.connect(f"postgres://{new_cluster}", autocommit=True) as admin:
        roles = "select exists (select from pg_roles where rolname = 'outbox_writer')"
        assert admin.execute(roles).fetchone() == (False,)
        for number in range(PROCESSES):
            admin.execute(f"create database test_{number}")
        migrate_at_once([f"postgresql+psycopg://{new_cluster}/test_{n}" for n in range(PROCESSES)])
        assert admin.execute(roles).fetchone() == (True,)


def test_processes_migrate_their_mysql_databases_at_once():
    with ExitStack() as stack:
        databases = [EmptyMySql() for _ in range(PROCESSES)]
        for database in databases:
            stack.callback(database.drop)
        migrate_at_once([each.url.replace("mysql:", "mysql+pymysql:", 1) for each in databases])

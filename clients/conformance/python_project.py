"""What the tests of Python's frameworks share: interpreters, databases and the manual's code."""

import lzma
import re
from urllib.parse import urlsplit

import pymysql
import pytest

from database import Database, Queries
from support import CLIENTS, DOWNLOADS, ROOT, build, run, unique, variable

PACKAGE = CLIENTS / "python"
MANUAL = "".join((ROOT / f"docs/clients/{page}.md").read_text() for page in ("python", "testing"))
# Without cached bytecode, each command spends seconds on its imports.
CACHED = {"PYTHONDONTWRITEBYTECODE": ""}
# The extras' lower bounds. For a compiled library, that is its first wheel for Python 3.15.
OLDEST = [
    "alembic==1.9.0",
    "asyncpg==0.32.0",
    "confluent-kafka==2.16.2",
    "django==5.2",
    "opentelemetry-sdk==1.30.0",
    "pika==1.5.2",
    "psycopg[binary,pool]==3.3.6",
    "psycopg2-binary==2.9.13",
    "pydantic==2.14.0",
    "pymysql==1.1.0",
    "sqlalchemy[asyncio]==2.0.41",
]


def documented(text):
    """The manual's one code block that contains `text`."""
    [block] = [each for each in re.findall(r"```python\n(.*?)```", MANUAL, re.S) if text in each]
    return block


@pytest.fixture(scope="session")
def oldest_python(tmp_path_factory):
    build(PACKAGE)
    # Each test module has its own copy of this fixture.
    directory = tmp_path_factory.getbasetemp() / "oldest-python"
    if not directory.exists():
        run("python3", "-m", "venv", directory)
        [wheel] = PACKAGE.glob("dist/*.whl")
        tools = ["aiosqlite<0.22", "asyncmy", "pytest", "pytest-django"]
        pip = [directory / "bin/pip", "install", "--quiet", "--no-compile"]
        run(*pip, wheel, *OLDEST, *tools, **DOWNLOADS)
    return directory / "bin/python"


@pytest.fixture(params=["pinned", "oldest"])
def python(request):
    """An interpreter with the package, and the pinned or the oldest supported libraries."""
    if request.param == "oldest":
        return request.getfixturevalue("oldest_python")
    build(PACKAGE)
    return PACKAGE / ".venv/bin/python"


class EmptyPostgres(Database):
    is_mysql = False

    def run_script(self, file):
        run("psql", "--quiet", "--set=ON_ERROR_STOP=1", "--file", file, self.url)

    def install_older_schema(self, directory):
        dump = lzma.decompress((ROOT / "tests/releases/52694c99/postgres.sql.xz").read_bytes())
        database = dump.partition(b"\\connect shop\n")[2]
        roles = rb"(?m)^(ALTER .* OWNER TO|GRANT|REVOKE) .*;$"
        (directory / "old.sql").write_bytes(re.sub(roles, b"", database))
        self.run_script(directory / "old.sql")
        self.execute("drop table events")  # That release's captured table.

    def version(self):
        return self.value("select outbox.schema_version()")

    def uninstall(self):
        self.execute("drop schema outbox cascade")


class EmptyMySql(Queries):
    is_mysql = True

    def __init__(self):
        self.name = unique("python")
        server = urlsplit(variable("OUTBOX_TEST_MYSQL_URL"))
        self.url = server._replace(path=f"/{self.name}").geturl()
        self.connection = pymysql.connect(
            host=server.hostname,
            port=server.port,
            user=server.username,
            password=server.password or "",
            autocommit=True,
        )
        self.execute(f"create database {self.name} character set utf8mb4")
        self.connection.select_db(self.name)

    def execute(self, statement, *parameters):
        cursor = self.connection.cursor()
        cursor.execute(statement.replace("outbox.", "outbox_"), parameters or None)
        return cursor

    def run_script(self, file):
        """Runs a file with the mysql client."""
        server = urlsplit(self.url)
        login = ["-h", server.hostname, "-P", str(server.port), "-u", server.username]
        run("mysql", *login, self.name, "-e", f"source {file}", MYSQL_PWD=server.password or "")

    def install_older_schema(self, directory):
        """Version 3: the current script up to the row that records it."""
        script = (CLIENTS / "schema.mysql.sql").read_text()
        end = script.index("$$\n", script.index("insert ignore into outbox_migrations values (3,"))
        (directory / "old.sql").write_text(script[: end + 3])
        self.run_script(directory / "old.sql")

    def version(self):
        return self.value("select max(version) from outbox_migrations")

    def uninstall(self):
        """Drops the tables and keeps the routines, as tools that reset a database do."""
        self.execute("set foreign_key_checks = 0")
        self.execute("drop view if exists outbox_message_status")
        for (table,) in self.execute(r"show tables like 'outbox\_%'").fetchall():
            self.execute(f"drop table {table}")

    def drop(self):
        self.execute(f"drop database {self.name}")
        self.connection.close()


@pytest.fixture(params=["postgres", "mysql"])
def empty(request):
    database = EmptyMySql() if request.param == "mysql" else EmptyPostgres()
    yield database
    database.drop()


def current_version(database):
    script = CLIENTS / ("schema.mysql.sql" if database.is_mysql else "schema.sql")
    return int(re.search(r"(\d+)\.", script.read_text())[1])

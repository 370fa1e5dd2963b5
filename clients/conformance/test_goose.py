"""The Go manual's two recipes for goose install and upgrade the outbox, and change nothing else."""

import json
import lzma
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pymysql
import pytest

from database import Database, MySql
from support import CLIENTS, DOWNLOADS, ROOT, outbox, run, unique, variable

pytestmark = pytest.mark.xdist_group("go")

MODULE = CLIENTS / "go/conformance/goose"
MANUAL = (ROOT / "docs/clients/go.md").read_text().partition("\n### goose\n")[2]
COUPONS = """-- +goose Up
create table coupon (label varchar(20));
insert into coupon values ('10% für Zoë');
-- +goose Down
drop table coupon;
"""
Goose = Callable[[str], str]


class EmptyMySql(MySql):
    def __init__(self) -> None:
        self.name = unique("goose")
        server = urlsplit(variable("OUTBOX_TEST_MYSQL_URL"))
        user, password = server.username, unquote(server.password or "")
        self.url = server._replace(path=f"/{self.name}").geturl()
        self.dsn = f"{user}:{password}@tcp({server.hostname}:{server.port})/{self.name}"
        self.connection = pymysql.connect(
            host=server.hostname, port=server.port, user=user, password=password, autocommit=True
        )
        self.execute(f"create database {self.name}")
        self.connection.select_db(self.name)

    def drop(self) -> None:
        self.execute(f"drop database {self.name}")
        self.connection.close()


@pytest.fixture
def empty(request: pytest.FixtureRequest) -> Iterator[Database | EmptyMySql]:
    database = EmptyMySql() if request.param == "mysql" else Database()
    yield database
    database.drop()


@pytest.fixture
def since() -> int:
    """The schema version that the project has."""
    return 0


@pytest.fixture
def goose(empty: Database | EmptyMySql, recipe: str, since: int, tmp_path: Path) -> Goose:
    """Runs a goose command in a project that has the recipe and a later migration."""
    is_mysql = isinstance(empty, EmptyMySql)
    migrations, added = tmp_path / "migrations", {}
    migrations.mkdir()
    (migrations / "00003_coupons.sql").write_text(COUPONS)
    block = re.search(f"```{recipe}\n(.*?)```", MANUAL, re.DOTALL)[1]
    if recipe == "sh":
        command, _, file = block.strip().replace("--from 0", f"--from {since}").partition(" > ")
        printed = outbox(*command.split()[1:], *["--mysql"] * is_mysql)
        (tmp_path / file).write_text(printed)
    else:
        file = migrations / "00002_outbox.go"
        code = block.replace("package migrations", "package main")
        on_mysql = code.replace("sqloutbox", "mysqloutbox").replace(", 30)", ", 6)")
        file.write_text(on_mysql if is_mysql else code)
        added[str(MODULE / file.name)] = str(file)
    overlay, binary = tmp_path / "overlay.json", tmp_path / "goose"
    overlay.write_text(json.dumps({"Replace": added}))
    build = ["go", "build", "-buildvcs=false", f"-overlay={overlay}", "-o", binary]
    run(*build, cwd=MODULE, GOTOOLCHAIN="local", GOWORK="off", **DOWNLOADS)
    target = ["mysql", f"{empty.dsn}?parseTime=true"] if is_mysql else ["pgx", empty.url]
    return lambda command: run(binary, *target, migrations, command)


def enqueue(database: Database | EmptyMySql) -> None:
    verb = "call" if isinstance(database, EmptyMySql) else "select"
    arguments = "'t', 'x', 'text/plain', null, null, null, null, null"
    database.execute(f"{verb} outbox.enqueue_bytes({arguments})")


@pytest.mark.parametrize(
    "empty, recipe",
    [
        ("postgres", "sh"),
        ("mysql", "go"),
        ("postgres", "go"),
        ("mysql", "sh"),
    ],
    indirect=["empty"],
)
def test_recipe_installs_and_survives_a_reset(empty: Database | EmptyMySql, goose: Goose) -> None:
    for messages in (1, 2):
        goose("up")
        assert empty.value("select label from coupon") == "10% für Zoë"
        status = goose("status")
        assert "00002_outbox" in status and "Pending" not in status
        enqueue(empty)
        assert empty.count("message") == messages
        goose("reset")
        assert goose("status").count("Pending") == 2


def install_old_schema(database: Database | EmptyMySql, tmp_path: Path) -> None:
    if isinstance(database, EmptyMySql):
        script = (CLIENTS / "schema.mysql.sql").read_text().partition("delimiter $$\n")[2]
        for statement in script.split("$$\n"):
            database.connection.cursor().execute(statement)
            if "into outbox_migrations values (3," in statement:
                return
    dump = lzma.decompress((ROOT / "tests/releases/52694c99/postgres.sql.xz").read_bytes())
    store = dump.decode().partition("\\connect shop\n")[2]
    # The dump's roles do not exist here.
    roles = r"^(ALTER .* OWNER TO|GRANT|REVOKE|ALTER DEFAULT PRIVILEGES) .*;$"
    (tmp_path / "old.sql").write_text(re.sub(roles, "", store, flags=re.MULTILINE))
    run("psql", database.url, "--set=ON_ERROR_STOP=1", "--file", tmp_path / "old.sql")


@pytest.mark.parametrize("recipe", ["sh", "go"])
@pytest.mark.parametrize("empty, since", [("postgres", 27), ("mysql", 3)], indirect=["empty"])
def test_recipe_upgrades(empty: Database | EmptyMySql, goose: Goose, tmp_path: Path) -> None:
    install_old_schema(empty, tmp_path)
    table = "outbox_migrations" if isinstance(empty, EmptyMySql) else "outbox._additive_migrations"
    version = f"select max(version) from {table}"
    enqueue(empty)
    old, messages = empty.value(version), empty.count("message")
    goose("up")
    assert empty.value(version) > old
    assert (empty.count("message"), empty.count("timer")) == (messages, 0)
    assert empty.value("select label from coupon") == "10% für Zoë"

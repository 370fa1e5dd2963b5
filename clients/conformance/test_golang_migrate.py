"""golang-migrate installs and upgrades the outbox from printed files, which sqlc accepts."""

import json
from pathlib import Path

import pytest

from pages import command
from releases import restore_release
from scenario import Db
from shop import EXAMPLES
from support import DOWNLOADS, outbox, run
from test_goose import EmptyMySql, empty, enqueue  # noqa: F401

pytestmark = pytest.mark.xdist_group("go")

RECIPE = command("docs/clients/go.md", "outbox migrate --print --tool golang-migrate")
COUPONS = "create table coupon (label text); insert into coupon values ('10% für Zoë');"
on_both = pytest.mark.parametrize("empty", ["postgres", "mysql"], indirect=True)


@pytest.fixture(scope="module")
def tools(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("tools")
    # sqlc contains PostgreSQL's parser, which takes minutes to optimize.
    go = {"GOBIN": str(directory), "GOTOOLCHAIN": "local", "CGO_CFLAGS": "-O0"} | DOWNLOADS
    migrate = "github.com/golang-migrate/migrate/v4/cmd/migrate@v4.20.1"
    run("go", "install", "-tags=postgres,mysql", migrate, **go)
    run("go", "install", "github.com/sqlc-dev/sqlc/cmd/sqlc@v1.31.1", **go)
    return directory


class Project:
    """An application with the manual's migration, a later one of its own, and a query."""

    def __init__(self, db: Db, tools: Path, directory: Path) -> None:
        self.db, self.tools, self.directory = db, tools, directory
        self.is_mysql = isinstance(db, EmptyMySql)
        self.released = 5 if self.is_mysql else 29
        (directory / "migrations").mkdir()
        (directory / "migrations/000003_coupons.up.sql").write_text(COUPONS)
        (directory / "query.sql").write_text("-- name: Labels :many\nselect label from coupon;\n")

    def add_outbox(self, since: int) -> None:
        line, _, file = RECIPE.replace("--from 0", f"--from {since}").partition(" > ")
        (self.directory / file).write_text(outbox(*line.split()[1:], *["--mysql"] * self.is_mysql))

    def migrate(self, *arguments: str) -> None:
        url = f"mysql://{self.db.dsn}" if self.is_mysql else self.db.url
        flags = ["-path", self.directory / "migrations", "-database", url]
        run(self.tools / "migrate", *flags, *arguments, PGSSLMODE="disable")

    def check(self) -> None:
        assert self.db.value("select label from coupon") == "10% für Zoë"
        assert self.db.count("inbox_run") == 0, "the newest tables exist"
        enqueue(self.db)
        messages = self.db.count("message")
        # The file does nothing if the schema is current.
        self.db.execute("drop table coupon, schema_migrations")
        self.migrate("up")
        assert self.db.count("message") == messages
        assert self.models() == ["type Coupon struct {"]

    def models(self) -> list[str]:
        package = {"schema": "migrations", "queries": "query.sql", "gen": {"go": {"out": "db"}}}
        package["engine"] = "mysql" if self.is_mysql else "postgresql"
        (self.directory / "sqlc.json").write_text(json.dumps({"version": "2", "sql": [package]}))
        run(self.tools / "sqlc", "generate", "--no-remote", cwd=self.directory)
        lines = (self.directory / "db/models.go").read_text().splitlines()
        return [line for line in lines if line.startswith("type ")]


@pytest.fixture
def project(empty: Db, tools: Path, tmp_path: Path) -> Project:  # noqa: F811
    return Project(empty, tools, tmp_path)


@on_both
def test_file_installs(project: Project) -> None:
    project.add_outbox(0)
    project.migrate("up")
    project.check()


@on_both
def test_difference_upgrades_the_last_release(project: Project, tmp_path: Path) -> None:
    restore_release("1.1.0", project.db, tmp_path)
    messages = project.db.count("message")
    project.add_outbox(project.released)
    project.migrate("up")
    assert project.db.count("message") == messages > 0
    project.check()


@on_both
def test_difference_rejects_an_older_schema(project: Project, tmp_path: Path) -> None:
    restore_release("1.0.0", project.db, tmp_path)
    project.add_outbox(project.released)
    with pytest.raises(AssertionError) as failure:
        project.migrate("up")
    # golang-migrate prints the whole file before the server's error.
    assert f"version {project.released}" in str(failure.value).rpartition("(details: ")[2]
    history = "outbox_migrations" if project.is_mysql else "outbox._additive_migrations"
    assert project.db.value(f"select max(version) from {history}") == project.released - 1


@on_both
def test_sqlc_skips_the_file_for_goose(project: Project, tmp_path: Path) -> None:
    printed = outbox("migrate", "--print", "--tool", "goose", *["--mysql"] * project.is_mysql)
    (tmp_path / "migrations/00002_outbox.sql").write_text(printed)
    assert project.models() == ["type Coupon struct {"]


def test_generated_code_of_the_example_is_current(tools: Path) -> None:
    assert run(tools / "sqlc", "diff", "--no-remote", cwd=EXAMPLES["go"]) == ""

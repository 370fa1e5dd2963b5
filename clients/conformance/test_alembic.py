"""The manual's recipe for Alembic installs the outbox, and affects nothing else."""

import re

import pytest

from python_project import CACHED, current_version, documented, empty, oldest_python, python  # noqa: F401
from support import run

pytestmark = pytest.mark.xdist_group("python")

ENV = """
import sqlalchemy as sa
from alembic import context

target_metadata = sa.MetaData()
sa.Table("coupon", target_metadata, sa.Column("label", sa.Text), sa.Column("tax", sa.String(9)))
if context.is_offline_mode():
    context.configure(url={url!r}, literal_binds=True)
    with context.begin_transaction():
        context.run_migrations()
else:
    with sa.create_engine({url!r}, poolclass=sa.NullPool).begin() as connection:
        exec({configure!r})
        before = connection.exec_driver_sql({settings!r}).all()
        context.run_migrations()
        assert connection.exec_driver_sql({settings!r}).all() == before
"""
COUPONS = """
import sqlalchemy as sa
from alembic import op
revision, down_revision = "b", "a"
def upgrade():
    tax = sa.Column("tax", sa.String(9), server_default="19%")
    op.create_table("coupon", sa.Column("label", sa.Text), tax)
    op.execute("insert into coupon (label) values ('10% für 🦀')")
def downgrade():
    op.drop_table("coupon")
"""
MYSQL_SETTINGS = "select @@sql_mode, @@collation_connection, @@autocommit, release_all_locks()"
POSTGRES_SETTINGS = "select current_setting('search_path'), current_setting('lock_timeout')"


@pytest.fixture
def alembic(python, empty, tmp_path):  # noqa: F811
    """Runs a command in a project with the manual's revision and a later one."""
    configure, revision = documented("include_object"), documented("def upgrade")
    if empty.is_mysql:
        revision = re.sub(r"version=\d+\)  # On MySQL: (\d+)", r"version=\1)", revision)
    else:
        configure = configure.replace("configure(", "configure(include_schemas=True, ")
    url = re.sub(r"^\w+", "mysql+pymysql" if empty.is_mysql else "postgresql+psycopg", empty.url)
    settings = MYSQL_SETTINGS if empty.is_mysql else POSTGRES_SETTINGS
    (tmp_path / "versions").mkdir()
    files = {
        "alembic.ini": "[alembic]\nscript_location = .\n",
        "env.py": ENV.format(url=url, configure=configure, settings=settings),
        "versions/a.py": 'revision, down_revision = "a", None\n' + revision,
        "versions/b.py": COUPONS,
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    return lambda *arguments: run(python, "-m", "alembic", *arguments, cwd=tmp_path, **CACHED)


def assert_installed(database):
    assert list(database.execute("select label, tax from coupon")) == [("10% für 🦀", "19%")]
    assert database.version() == current_version(database)


def test_recipe_installs_and_stays_out_of_the_diff(alembic, empty):  # noqa: F811
    alembic("upgrade", "head")
    assert_installed(empty)
    empty.execute("create table outbox_events (id int)")
    with pytest.raises(AssertionError) as differs:
        alembic("check")
    dropped = re.findall(r"'remove_table', Table\('(\w+)'", str(differs.value))
    assert set(dropped) == {"outbox_events"}


def test_recipe_upgrades_and_installs_again_after_a_reset(alembic, empty, tmp_path):  # noqa: F811
    empty.install_older_schema(tmp_path)
    assert empty.version() < current_version(empty)
    alembic("upgrade", "head")
    assert_installed(empty)
    alembic("downgrade", "base")
    empty.uninstall()
    alembic("upgrade", "head")
    assert_installed(empty)
    assert "No new upgrade operations" in alembic("check")


def test_offline_script_installs(alembic, empty, tmp_path):  # noqa: F811
    (tmp_path / "offline.sql").write_text(alembic("upgrade", "a", "--sql"))
    empty.run_script(tmp_path / "offline.sql")
    alembic("upgrade", "head")
    assert_installed(empty)

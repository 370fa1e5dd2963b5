import os
import uuid
from importlib.resources import files

import django
import psycopg
import pymysql
import pytest
import sqlalchemy
from django.conf import settings
from django.db import connections
from psycopg.conninfo import conninfo_to_dict, make_conninfo


def pytest_configure():
    if not os.environ.get("OUTBOX_TEST_POSTGRES_URL"):
        raise pytest.UsageError("set OUTBOX_TEST_POSTGRES_URL to a superuser's PostgreSQL URL")


@pytest.fixture(scope="session")
def admin():
    with psycopg.connect(os.environ["OUTBOX_TEST_POSTGRES_URL"], autocommit=True) as connection:
        yield connection


@pytest.fixture(scope="session")
def new_database(admin):
    names = []

    def create(install=True, options=""):
        names.append(name := f"python_{uuid.uuid4().hex}")
        admin.execute(f"create database {name} {options}")
        url = make_conninfo(os.environ["OUTBOX_TEST_POSTGRES_URL"], dbname=name)
        if install:
            with psycopg.connect(url) as connection:
                connection.execute(files("commitsend").joinpath("schema.sql").read_text("utf-8"))
                connection.execute("create table effect (id serial primary key, note text)")
        return url

    yield create
    for name in names:
        admin.execute(f"drop database {name} with (force)")


@pytest.fixture(scope="session")
def new_mysql():
    """Creates empty databases, and returns the arguments of `pymysql.connect` for each."""
    url = sqlalchemy.make_url(os.environ["OUTBOX_TEST_MYSQL_URL"])
    login = {**url.translate_connect_args(username="user"), "ssl_disabled": True}
    names = []
    with pymysql.connect(**login) as admin, admin.cursor() as cursor:

        def create():
            names.append(name := f"python_{uuid.uuid4().hex}")
            cursor.execute(f"create database {name}")
            return {**login, "database": name}

        yield create
        for name in names:
            cursor.execute(f"drop database {name}")


@pytest.fixture(scope="session")
def url(new_database):
    return new_database()


@pytest.fixture(scope="session")
def empty_url(new_database):
    return new_database(install=False)


@pytest.fixture
def observer(url):
    """A separate connection, which sees only what is committed."""
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute("delete from effect")
        yield connection


@pytest.fixture
def effects(observer):
    return lambda: [note for (note,) in observer.execute("select note from effect order by id")]


@pytest.fixture
def name():
    return f"consumer-{uuid.uuid4().hex}"


@pytest.fixture(scope="session")
def engine(url):
    engine = sqlalchemy.create_engine("postgresql+psycopg://", connect_args=conninfo_to_dict(url))
    yield engine
    engine.dispose()


@pytest.fixture(scope="session")
def django_databases(url, new_database):
    def postgres(url):
        options = conninfo_to_dict(url)
        name = options.pop("dbname")
        return {"ENGINE": "django.db.backends.postgresql", "NAME": name, "OPTIONS": options}

    settings.configure(
        USE_TZ=True,
        INSTALLED_APPS=["commitsend.django"],
        DATABASES={
            "default": postgres(url),
            "other": postgres(new_database(install=False)),
            "sqlite": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
        },
    )
    django.setup()
    yield connections
    connections.close_all()

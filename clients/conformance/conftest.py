import contextlib
import functools
from pathlib import Path

import pytest

from brokers import Kafka, RabbitMq
from database import Database, as_superuser, url
from proxy import Proxy
from support import CLIENTS, DOWNLOADS, Process, run, unique

LANGUAGES = ["java", "typescript", "python", "go"]


@pytest.fixture(
    params=[pytest.param(name, marks=pytest.mark.xdist_group(name)) for name in LANGUAGES]
)
def package(request):
    """The directory of one language's package."""
    return CLIENTS / request.param


@functools.cache
def build(package):
    run(package / "check", "build", cwd=package, **DOWNLOADS)


@pytest.fixture
def built(package):
    build(package)
    return package


@pytest.fixture(scope="session")
def template():
    database = Database()
    database.execute((CLIENTS / "schema.sql").read_text())
    database.execute(Path(__file__).with_name("effects.sql").read_text())
    database.connection.close()
    yield database.name
    database.drop()


@pytest.fixture(scope="session")
def login(template):
    """A role with outbox_writer and no other privilege."""
    name = unique("consumer")
    as_superuser(f"create role {name} login password '{name}' in role outbox_writer")
    yield name
    as_superuser(f"drop role {name}")


@pytest.fixture
def db(template):
    database = Database(template)
    yield database
    database.drop()


@pytest.fixture(params=[Kafka, RabbitMq], ids=["kafka", "rabbitmq"])
def broker(request):
    with contextlib.closing(request.param()) as broker:
        yield broker


@pytest.fixture
def proxy():
    with contextlib.ExitStack() as stack:
        yield lambda target: stack.enter_context(contextlib.closing(Proxy(target)))


@pytest.fixture
def spawn(tmp_path):
    """Starts processes. pytest shows their output if the test fails."""
    started = []

    def start(*command, **variables):
        started.append(Process(command, tmp_path, variables))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        print(f"--- {process.child.args}\n{process.output()[-6000:]}")


@pytest.fixture
def consumer_url(db, login):
    return url(db.name, login)


@pytest.fixture
def consume(built, db, consumer_url, broker, spawn):
    """Starts the package's driver. The consumer is named after the test's database."""
    defaults = {
        "DATABASE_URL": consumer_url,
        "BROKER_URL": broker.url,
        "SOURCE": broker.source,
        "CONSUMER": db.name,
    }
    return lambda **variables: spawn(built / "conformance/driver", **defaults | variables)

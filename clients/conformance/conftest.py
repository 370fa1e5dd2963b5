import contextlib
from pathlib import Path

import pytest

from brokers import Inbox, Kafka, RabbitMq
from database import Database, MySql, as_superuser
from matrix import LANGUAGES, combinations
from pooler import PgBouncer
from proxy import Proxy
from scenario import Service
from support import CLIENTS, Process, build, unique, variable

# The options of a driver, unless a scenario sets others.
OPTIONS = {
    "WORKERS": 4,
    "MAX_ATTEMPTS": 3,
    "MAX_PENDING": 1000,
    "ON_DEAD": "skip",
    "BACKOFF_MS": 50,
    "HANDLER_TIMEOUT_MS": 600_000,
}


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    # A package's own checks build it, which the other tests then need not do.
    items.sort(key=lambda item: item.originalname != "test_own_checks_pass")
    # They also replace the driver's files, so that language's scenarios must not run beside them.
    if items and items[0].originalname == "test_own_checks_pass":
        for item in items:
            if "consume" in item.fixturenames:
                language = item.callspec.params["runtime"].partition("-")[0]
                item.add_marker(pytest.mark.xdist_group(language))


def pytest_generate_tests(metafunc):
    if "consume" in metafunc.fixturenames:
        marker = metafunc.definition.get_closest_marker("on")
        cases = combinations(metafunc.function.__name__, **marker.kwargs if marker else {})
        metafunc.parametrize("runtime, db, broker", cases, indirect=["db", "broker"])


@pytest.fixture(
    params=[
        pytest.param(name, marks=pytest.mark.xdist_group(name))
        for name in LANGUAGES
        if name != "rust"
    ]
)
def package(request):
    """The directory of one language's package."""
    return CLIENTS / request.param


@pytest.fixture
def built(package):
    build(package)
    return package


@pytest.fixture(scope="session")
def template():
    database = Database()
    database.execute((CLIENTS / "schema.sql").read_text())
    database.create_effects()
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


@pytest.fixture(scope="session")
def pooler(login):
    with contextlib.closing(PgBouncer(login)) as pooler:
        yield pooler


def new_database(kind, fixture):
    database = MySql() if kind == "mysql" else Database(fixture("template"), fixture("login"))
    if kind == "pgbouncer":
        database.consumer_url = fixture("pooler").url(database.consumer_url)
    yield database
    database.drop()


@pytest.fixture
def db(request):
    yield from new_database(getattr(request, "param", "postgres"), request.getfixturevalue)


@pytest.fixture
def other_db(request):
    """A scenario's second database, of the same kind."""
    yield from new_database(request.node.callspec.params["db"], request.getfixturevalue)


@pytest.fixture
def broker(request, db):
    if request.param == "inbox":
        yield Inbox(db)
        return
    with contextlib.closing({"kafka": Kafka, "rabbitmq": RabbitMq}[request.param]()) as broker:
        yield broker


@pytest.fixture
def proxy():
    with contextlib.ExitStack() as stack:
        yield lambda target: stack.enter_context(contextlib.closing(Proxy(target)))


@pytest.fixture
def service(tmp_path):
    return Service(tmp_path)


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
def consume(runtime, db, broker, spawn):
    """Starts the runtime's driver or `program`. The consumer is named after the database."""
    language, _, variant = runtime.partition("-")
    if language == "rust":
        driver = Path(variable("OUTBOX_TEST_BINARY")).with_name("conformance-driver")
    else:
        build(CLIENTS / language)
        driver = CLIENTS / language / "conformance/driver"
    defaults = OPTIONS | {
        "DATABASE_URL": db.consumer_url,
        "BROKER_URL": broker.url,
        "SOURCE": broker.source,
        "CONSUMER": db.name,
    }
    if variant:
        defaults["VARIANT"] = variant

    def start(*program, **variables):
        texts = {name: str(value) for name, value in (defaults | variables).items()}
        return spawn(*program or [driver], **texts)

    return start

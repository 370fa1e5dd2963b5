from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from databases import Postgres
from product import Outbox
from service import Service


@pytest.fixture(scope="session", autouse=True)
def templates():
    yield
    Postgres.drop_templates()


@pytest.fixture
def service(request):
    """Its parameter is a store and a mode. A failure shows the end of each log."""
    store, mode = getattr(request, "param", "postgres binary").split()
    with ExitStack() as stack:
        # PgBouncer runs as another user, which cannot enter pytest's directories.
        directory = Path(stack.enter_context(TemporaryDirectory()))
        yield Service(Outbox(directory), stack, store, mode)
        for log in sorted(directory.glob("*.log")):
            print(f"--- {log.name}\n{log.read_text(errors='replace')[-3000:]}")

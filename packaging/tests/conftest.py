import pytest

from servers import Broker, Database


@pytest.fixture
def db():
    with Database() as database:
        yield database


@pytest.fixture
def broker(tmp_path):
    with Broker(tmp_path) as process:
        yield process

from collections.abc import Iterator

import pytest
from fastapi.testclient import TestClient
from sqlmodel import Session

from shop.database import SessionLocal, engine, get_session
from shop.main import app


@pytest.fixture
def session() -> Iterator[Session]:
    """Rolls back after the test, so no row or message outlives it."""
    with engine.connect() as connection, connection.begin() as transaction:
        with SessionLocal(bind=connection, join_transaction_mode="create_savepoint") as session:
            yield session
        transaction.rollback()


@pytest.fixture
def client(session: Session, monkeypatch: pytest.MonkeyPatch) -> TestClient:
    """Outside a `with` block it skips the lifespan, so no consumer starts."""
    monkeypatch.setitem(app.dependency_overrides, get_session, lambda: session)
    return TestClient(app)

from commitsend.testing import TestOutbox
from fastapi.testclient import TestClient
from sqlmodel import Session

from shop import billing


def test_order_is_billed_once(client: TestClient, session: Session) -> None:
    outbox = TestOutbox(session)
    outbox.subscribe(billing.handlers, "orders")
    order = client.post("/orders", json={"customer": "ann", "amount_cents": 1200}).json()
    outbox.drain(twice=True)
    [invoice] = client.get(f"/orders/{order['id']}/invoices").json()
    assert invoice["amount_cents"] == 1200

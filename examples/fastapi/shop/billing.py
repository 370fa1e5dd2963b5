from typing import Annotated

from commitsend.consumer import Handlers
from fastapi import APIRouter, Depends
from sqlmodel import Session, select

from .database import SessionDep
from .models import Invoice, Order
from .orders import OrderPlaced


class Invoices:
    """An ordinary service. FastAPI injects a request's session, and a handler passes its own."""

    def __init__(self, session: SessionDep) -> None:
        self.session = session

    def create(self, order_id: int) -> None:
        order = self.session.exec(select(Order).where(Order.id == order_id)).one()
        self.session.add(Invoice(order_id=order_id, amount_cents=order.amount_cents))
        self.session.commit()  # In a handler, this only flushes.

    def of_order(self, order_id: int) -> list[Invoice]:
        return list(self.session.exec(select(Invoice).where(Invoice.order_id == order_id)))


router = APIRouter()


@router.get("/orders/{order_id}/invoices")
def list_invoices(order_id: int, invoices: Annotated[Invoices, Depends()]) -> list[Invoice]:
    return invoices.of_order(order_id)


handlers = Handlers()


@handlers.on("order.placed")
def bill(order: OrderPlaced, session: Session) -> None:
    Invoices(session).create(order.id)

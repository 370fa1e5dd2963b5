import commitsend
from fastapi import APIRouter
from pydantic import BaseModel

from .database import SessionDep
from .models import NewOrder, Order

router = APIRouter()


class OrderPlaced(BaseModel):
    id: int
    customer: str
    amount_cents: int


@router.post("/orders", status_code=201)
def place_order(new: NewOrder, session: SessionDep) -> Order:
    order = Order.model_validate(new)
    session.add(order)
    session.flush()  # Assigns the id.
    event = OrderPlaced(**order.model_dump())
    commitsend.enqueue(session, "orders", event, type="order.placed", key=order.id)
    session.commit()
    return order

import logging
import os

import httpx2
from commitsend.consumer import Delivery, Handlers, ReceivedMessage
from sqlmodel import Session

from .orders import OrderPlaced

log = logging.getLogger(__name__)
handlers = Handlers()


@handlers.on("order.placed")
def send_receipt(order: OrderPlaced, _: Delivery[Session], message: ReceivedMessage) -> None:
    if url := os.environ.get("RECEIPTS_URL"):
        headers = {"Idempotency-Key": str(message.id)}
        httpx2.post(url, json=order.model_dump(mode="json"), headers=headers).raise_for_status()
    else:
        log.info("receipt for order %d", order.id)

import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from commitsend.consumer import Consumer, Database
from fastapi import FastAPI

from . import billing, orders, receipts
from .database import SessionLocal

logging.basicConfig(level=logging.INFO)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    database, broker = Database.sqlalchemy(SessionLocal), os.environ.get("BROKER_URL", "inbox:")
    consumer = partial(Consumer, database=database, broker=broker, source="orders")
    async with (
        consumer("billing", billing.handlers),
        consumer("receipts", receipts.handlers, transactional=False),
    ):
        yield


app = FastAPI(lifespan=lifespan)
app.include_router(orders.router)
app.include_router(billing.router)

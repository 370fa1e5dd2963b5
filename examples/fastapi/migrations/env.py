from alembic import context
from commitsend.alembic import include_object

from shop.database import engine
from shop.models import Order

with engine.begin() as connection:
    context.configure(connection, target_metadata=Order.metadata, include_object=include_object)
    context.run_migrations()

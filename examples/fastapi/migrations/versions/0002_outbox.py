"""Install the outbox."""

import commitsend.alembic
from alembic import op

revision = "0002"
down_revision = "0001"


def upgrade() -> None:
    if op.get_context().dialect.name == "postgresql":
        commitsend.alembic.migrate(version=30)
    else:
        commitsend.alembic.migrate(version=6)


def downgrade() -> None:
    """Keeps the outbox, which may hold unsent messages."""

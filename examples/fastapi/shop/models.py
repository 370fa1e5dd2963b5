from sqlmodel import Field, SQLModel


class NewOrder(SQLModel):
    customer: str = Field(min_length=1, max_length=200)
    amount_cents: int = Field(gt=0, lt=2**31)


class Order(NewOrder, table=True):
    __tablename__ = "orders"

    id: int | None = Field(default=None, primary_key=True)


class Invoice(SQLModel, table=True):
    __tablename__ = "invoices"

    id: int | None = Field(default=None, primary_key=True)
    order_id: int
    amount_cents: int

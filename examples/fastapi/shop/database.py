import os
from collections.abc import Iterator
from typing import Annotated

from fastapi import Depends
from sqlalchemy import make_url
from sqlalchemy.orm import sessionmaker
from sqlmodel import Session, create_engine

url = make_url(os.environ["DATABASE_URL"])
driver = "mysql+pymysql" if url.drivername == "mysql" else "postgresql+psycopg"
engine = create_engine(url.set(drivername=driver), pool_size=20)
SessionLocal = sessionmaker(engine, class_=Session, expire_on_commit=False)


def get_session() -> Iterator[Session]:
    with SessionLocal() as session:
        yield session


SessionDep = Annotated[Session, Depends(get_session)]

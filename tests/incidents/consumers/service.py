"""The consumer's process. The file `faults/N` decides how its handler fails for message N."""

import logging
import sys
import time
from datetime import timedelta
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from commitsend.consumer import Consumer, Database, Permanent, ReceivedMessage, RetryAfter

# No seed outlasts this, so only an operator causes another attempt.
WAIT = timedelta(hours=2)


def write_invoice(message: ReceivedMessage, tx: Any) -> None:
    number = message.json()["n"]
    with tx.cursor() as cursor:
        cursor.execute("insert into effect (number) values (%s)", [number])
    path = Path("faults", str(number))
    fault = path.read_text() if path.exists() else None
    with open("calls", "a") as calls:
        calls.write(f"{number}\n")
    error = f"cannot bill order {number}"
    if fault == "retrying":
        raise ValueError(error)
    if fault == "postponed":
        raise RetryAfter(WAIT, error)
    if fault == "dead":
        raise Permanent(error)
    while fault == "running" and path.exists():
        time.sleep(0.1)


def database(url: str) -> Database[Any]:
    at = urlsplit(url)
    if at.scheme != "mysql":
        return Database.psycopg(url)
    login = {"user": at.username, "password": at.password or "", "ssl_disabled": True}
    return Database.pymysql(host=at.hostname, port=at.port, database=at.path[1:], **login)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    name, url, on_dead, max_attempts = sys.argv[1:]
    Consumer(
        name,
        write_invoice,
        database=database(url),
        on_dead="skip" if on_dead == "skip" else "block_key",
        max_attempts=int(max_attempts),
        initial_backoff=WAIT,
        max_backoff=WAIT,
        report_interval=timedelta(seconds=3),
    ).run()

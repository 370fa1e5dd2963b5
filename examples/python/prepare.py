"""An order service whose data is not in the outbox's database: here it is in SQLite.

    export SHOP_TOKEN=…            # of the [[prepared.client]] in the relay's configuration
    python prepare.py              # its check_url: http://127.0.0.1:8080/outbox/{id}
    curl -d '{"customer": "ann", "amount_cents": 1200}' http://127.0.0.1:8080/orders

It prepares the message, commits the order, and says so. Kill it anywhere in between: the relay asks
what became of the order, and the message is sent exactly when the order is there. Needs no packages.
"""

import http.client
import json
import os
import sqlite3
import urllib.request
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

RELAY = os.environ.get("RELAY", "http://127.0.0.1:9188")
TOKEN = os.environ["SHOP_TOKEN"]
DATA = os.environ.get("DATA", "orders.db")

# What became of each message, decided once: by the order, or by the answer that there is none.
TABLES = """
    create table if not exists orders (id text primary key, customer text, amount_cents integer check (amount_cents > 0));
    create table if not exists message (id text primary key, committed integer not null);
"""


def connect():
    return sqlite3.connect(DATA, timeout=10)


def tell(path, body=None):
    """One call to the relay. Making it again is always right."""
    request = urllib.request.Request(
        f"{RELAY}/v1/prepared{path}",
        data=json.dumps(body).encode() if body else b"",
        headers={"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"},
    )
    with urllib.request.urlopen(request, timeout=10) as answer:
        return json.load(answer)


def place_order(customer, amount_cents):
    message = str(uuid.uuid4())
    order = {"id": message, "customer": customer, "amount_cents": amount_cents}
    event = {"topic": "orders", "key": customer, "headers": {"ce_type": "order.placed"}}
    tell("", {"id": message, **event, "payload": order})
    try:
        with connect() as database:
            database.execute("insert into orders values (:id, :customer, :amount_cents)", order)
            # Fails if the relay has been told meanwhile that there is no order.
            database.execute("insert into message values (?, true)", (message,))
    except sqlite3.IntegrityError:
        decide(message, "rollback")
        raise
    decide(message, "commit")
    return order


def decide(message, verdict):
    try:
        tell(f"/{message}/{verdict}")
    except (OSError, http.client.HTTPException):
        pass  # The relay will ask.


def state(message):
    """What became of a message. If there is no order yet, there never will be."""
    with connect() as database:
        database.execute("insert or ignore into message values (?, false)", (message,))
        found = database.execute("select committed from message where id = ?", (message,))
        return "committed" if found.fetchone()[0] else "rolled_back"


class Service(BaseHTTPRequestHandler):
    def do_POST(self):
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            self.answer(201, place_order(order["customer"], order["amount_cents"]))
        except sqlite3.IntegrityError as error:
            self.answer(422, {"error": str(error)})
        except (OSError, http.client.HTTPException) as error:
            self.answer(503, {"error": f"nothing was ordered: {error}"})

    def do_GET(self):
        self.answer(200, {"state": state(self.path.removeprefix("/outbox/"))})

    def answer(self, status, body):
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


def main():
    host, port = os.environ.get("LISTEN", "127.0.0.1:8080").rsplit(":", 1)
    with connect() as database:
        database.executescript(TABLES)
    ThreadingHTTPServer((host, int(port)), Service).serve_forever()


if __name__ == "__main__":
    main()

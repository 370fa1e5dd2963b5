"""A TCP proxy that simulates an outage."""

import contextlib
import socket
import threading
from urllib.parse import urlsplit


class Proxy:
    def __init__(self, url):
        target = urlsplit(url)
        self.target = (target.hostname, target.port)
        self.listener = socket.create_server(("127.0.0.1", 0))
        address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.url = url.replace(f"{target.hostname}:{target.port}", address)
        self.lock = threading.Lock()
        self.sockets = []
        self.is_down = False
        self.rejected = 0
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                with self.lock:
                    if self.is_down:
                        self.rejected += 1
                        client.close()
                        continue
                    server = socket.create_connection(self.target)
                    self.sockets += [client, server]
                for pair in ((client, server), (server, client)):
                    pair[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=forward, args=pair, daemon=True).start()

    def down(self):
        """Drops every connection, and new ones until `up`."""
        with self.lock:
            self.is_down = True
            self.rejected = 0
            while self.sockets:
                drop(self.sockets.pop())

    def up(self):
        with self.lock:
            self.is_down = False

    def close(self):
        self.down()
        drop(self.listener)
        self.listener.close()


def forward(source, target):
    with source, contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    drop(target)


def drop(connection):
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)

"""PgBouncer in front of the tests' PostgreSQL."""

import os
import shutil
import socket
import tempfile
from pathlib import Path
from urllib.parse import urlsplit

from support import Process, variable


class PgBouncer:
    def __init__(self, login, mode="transaction"):
        server = urlsplit(variable("OUTBOX_TEST_POSTGRES_URL"))
        self.directory = Path(tempfile.mkdtemp())
        self.directory.chmod(0o755)
        # PgBouncer sets SO_REUSEADDR too, so it can listen on the port that this socket reserves.
        self.reserved = socket.socket()
        self.reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.reserved.bind(("127.0.0.1", 0))
        self.port = self.reserved.getsockname()[1]
        (self.directory / "users").write_text(f'"{login}" "{login}"\n')
        (self.directory / "pgbouncer.ini").write_text(
            f"[databases]\n* = host={server.hostname} port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\n"
            f"unix_socket_dir =\nauth_type = plain\nauth_file = users\npool_mode = {mode}\n"
            # A client then rarely meets the same server connection twice.
            "server_round_robin = 1\n"
            # The JDBC driver needs this of every PgBouncer.
            "ignore_startup_parameters = extra_float_digits\n"
        )
        program = shutil.which("pgbouncer", path=os.environ["PATH"] + ":/usr/sbin")
        assert program, "pgbouncer is not installed. Hint: run `cargo xtask test clients`"
        user = ["--user", "nobody"] if os.geteuid() == 0 else []
        self.process = Process([program, *user, "pgbouncer.ini"], self.directory, {})
        self.process.until(lambda: "process up" in self.process.output(), "PgBouncer listens")

    def url(self, direct):
        parts = urlsplit(direct)
        login = parts.netloc.partition("@")[0]
        return parts._replace(netloc=f"{login}@127.0.0.1:{self.port}").geturl()

    def close(self):
        self.process.kill()
        self.reserved.close()
        shutil.rmtree(self.directory)

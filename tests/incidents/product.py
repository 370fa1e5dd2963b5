"""The binary under test: its commands, and its long-running processes."""

import http.client
import json
import os
import subprocess
from collections.abc import Container
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support import Wrong, listens, variable, wait

# Only a hung process takes this long.
TIMEOUT = 180


def request(port: int, path: str, body: object = None) -> str:
    """A GET, or with a body a POST, to a port of the binary."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
    try:
        if body is None:
            connection.request("GET", path)
        else:
            connection.request("POST", path, json.dumps(body), {"content-type": "application/json"})
        response = connection.getresponse()
        text = response.read().decode()
    finally:
        connection.close()
    if response.status >= 300:
        raise Wrong(f"{path} returns {response.status}: {text}")
    return text


@dataclass
class Result:
    code: int
    json: Any


class Outbox:
    """Runs the binary in a seed's directory, where its `outbox.toml` is."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.binary = variable("OUTBOX_TEST_BINARY")
        self.environment = {"PATH": os.defpath, "HOME": str(directory), "TMPDIR": str(directory)}

    def run(self, *arguments: str, stdin: str = "", codes: Container[int] = (0,)) -> Result:
        done = self.execute([*arguments, "--json"], stdin, codes)
        return Result(done.returncode, json.loads(done.stdout) if done.stdout else None)

    def text(self, *arguments: str) -> str:
        done = self.execute([*arguments], "", (0,))
        return done.stdout + done.stderr

    def execute(
        self, arguments: list[str], stdin: str, codes: Container[int]
    ) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            [self.binary, *arguments],
            cwd=self.directory,
            env=self.environment,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
        )
        command = " ".join(["outbox", *arguments])
        with (self.directory / "commands.log").open("a") as log:
            log.write(f"$ {command}\n{done.stderr}{done.stdout}exit {done.returncode}\n\n")
        if done.returncode not in codes:
            output = (done.stdout + done.stderr)[-600:]
            raise Wrong(f"`{command[:300]}` exits with {done.returncode}, not {codes}: {output}")
        return done


class Process:
    """A relay, a broker or a dashboard, which can be started again after it has ended."""

    def __init__(self, outbox: Outbox, *arguments: str, port: int | None, **variables: str) -> None:
        self.outbox, self.arguments, self.port, self.variables = outbox, arguments, port, variables
        self.log = outbox.directory / f"{arguments[0]}.log"
        self.child: subprocess.Popen[bytes] | None = None

    def command_line(self) -> list[str]:
        return [self.outbox.binary, *self.arguments]

    def start(self) -> None:
        with self.log.open("a") as log:
            self.child = subprocess.Popen(
                self.command_line(),
                cwd=self.outbox.directory,
                env=self.outbox.environment | self.variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        if port := self.port:
            wait(f"`outbox {self.arguments[0]}`", lambda: self.is_up() and listens(port), TIMEOUT)

    def has_exited(self) -> bool:
        return self.child is not None and self.child.poll() is not None

    def is_up(self) -> bool:
        """Whether the test has it running. It must not end by itself."""
        if self.child and self.has_exited():
            code, log = self.child.returncode, self.log.read_text()[-600:]
            raise Wrong(f"`outbox {self.arguments[0]}` ended with {code}: {log}")
        return self.child is not None

    def signal(self, number: int) -> None:
        assert self.child
        self.child.send_signal(number)

    def stop(self) -> None:
        assert self.child
        self.child.terminate()
        code = self.child.wait(TIMEOUT)
        self.child = None
        if code != 0:
            raise Wrong(f"`outbox {self.arguments[0]}` exits with {code} after SIGTERM")

    def kill(self) -> None:
        if self.child:
            self.child.kill()
            self.child.wait()
            self.child = None

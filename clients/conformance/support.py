"""Paths, waiting and child processes."""

import fcntl
import os
import signal
import subprocess
import time
import uuid
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CLIENTS = ROOT / "clients"
TIMEOUT_SECONDS = int(os.environ.get("OUTBOX_TEST_TIMEOUT_SECONDS", 120))
SAVED = "OUTBOX_TEST_SAVED_"
# The proxy variables that the test runner has cleared, for commands that download packages.
DOWNLOADS = {name[len(SAVED) :]: os.environ[name] for name in os.environ if name.startswith(SAVED)}
OUTPUTS = {"go": "build", "java": "target", "python": ".venv", "typescript": "dist"}


def variable(name):
    assert name in os.environ, f"{name} is not set. Hint: run `cargo xtask test clients`"
    return os.environ[name]


def unique(prefix):
    return f"{prefix}_{uuid.uuid4().hex[:12]}"


def until(condition, what):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)
    return result


def run(*command, cwd=None, **variables):
    """Runs a command to its end and returns its standard output."""
    done = subprocess.run(
        command,
        cwd=cwd,
        env=os.environ | variables,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
    )
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}\n{done.stderr}"
    return done.stdout


def sources(package):
    """Lists the files that a package is built from, each with the time of its last change."""
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    names = run(*listing, package, "schema*.sql", cwd=CLIENTS).splitlines()
    files = (CLIENTS / name for name in sorted(names))
    return "".join(f"{file} {file.stat().st_mtime_ns}\n" for file in files if file.exists())


def check(package, *arguments, unless_built=False):
    """Runs a package's `check` script, which also builds it. Workers take turns."""
    stamp = CLIENTS / f"conformance/.venv/{package.name}.built"
    with stamp.open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        current = sources(package)
        is_built = stamp.read_text() == current and (package / OUTPUTS[package.name]).exists()
        if not (unless_built and is_built):
            stamp.write_text("")
            run(package / "check", *arguments, cwd=package, **DOWNLOADS)
            stamp.write_text(current)


def build(package):
    """Builds only after a change. A build replaces files that another worker may be using."""
    check(package, "build", unless_built=True)


def outbox(*arguments, cwd=None):
    return run(variable("OUTBOX_TEST_BINARY"), *arguments, cwd=cwd)


class Process:
    """A child process whose output goes to a file."""

    def __init__(self, command, directory, variables):
        self.log = directory / unique("output")
        with self.log.open("wb") as log:
            self.child = subprocess.Popen(
                command,
                cwd=directory,
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def output(self):
        return self.log.read_text(errors="replace")

    def lines(self, word):
        """The rest of each line of the output that begins with `word`."""
        lines = self.output().splitlines()
        return [line.removeprefix(f"{word} ") for line in lines if line.startswith(f"{word} ")]

    def until(self, condition, what):
        """Waits for a condition, and fails at once if the process exits first."""

        def check():
            assert self.child.poll() is None, f"the process exited before {what}"
            return condition()

        return until(check, what)

    def terminate(self):
        self.child.send_signal(signal.SIGTERM)

    def exit_code(self):
        return self.child.wait(TIMEOUT_SECONDS)

    def stop(self):
        self.terminate()
        assert self.exit_code() == 0

    def kill(self):
        self.child.kill()
        self.child.wait()

"""Finds the outside programs on PATH, or downloads them once into target/servers."""

import fcntl
import functools
import os
import shutil
from pathlib import Path

from support import ROOT, attempt, run

CONDA_PACKAGES = [
    "kubernetes-helm=4.2.0",
    "docker-compose=5.5.1",
    "actionlint=1.7.12",
    "shellcheck=0.11.0",
]
SAVED = "OUTBOX_TEST_SAVED_"
# The proxy variables that the test runner has cleared, for commands that download packages.
DOWNLOADS = {name[len(SAVED) :]: os.environ[name] for name in os.environ if name.startswith(SAVED)}


def installed(program, package):
    found = shutil.which(program)
    assert found, f"{program} is missing. Hint: install {package}"
    return found


def keep(name, recipe, fill):
    """Calls `fill` with a new directory, unless an earlier run has done so for the same recipe."""
    servers = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "servers"
    servers.mkdir(parents=True, exist_ok=True)
    directory = servers / name
    with (servers / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        done = directory / "recipe"
        if not done.exists() or done.read_text() != recipe:
            shutil.rmtree(directory, ignore_errors=True)
            fill(directory)
            done.write_text(recipe)
    return directory


def from_conda_forge(program):
    def fill(directory):
        micromamba = installed("micromamba", f"{program}, or micromamba to download it")
        options = ["--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]
        run(micromamba, "create", *options, "--prefix", directory, *CONDA_PACKAGES, **DOWNLOADS)

    return keep("packaging-tools", " ".join(CONDA_PACKAGES), fill) / "bin" / program


def from_debian(program):
    """Unpacks Debian's Prometheus, because installing it would also start a service."""

    def fill(directory):
        apt = installed("apt-get", f"Prometheus, which includes {program}")
        directory.mkdir()
        done = attempt(apt, "download", "prometheus", cwd=directory, **DOWNLOADS)
        assert done.returncode == 0, (
            f"failed to download Prometheus: {done.stderr}"
            "Hint: run `apt-get update`, or put prometheus and promtool on PATH"
        )
        [package] = directory.glob("*.deb")
        run("dpkg-deb", "--extract", package, directory)
        package.unlink()

    return keep("prometheus", "Debian's package", fill) / "usr/bin" / program


@functools.cache
def tool(program):
    """Returns the path of prometheus, promtool or a program of CONDA_PACKAGES."""
    download = from_debian if program.startswith("prom") else from_conda_forge
    return Path(shutil.which(program) or download(program))


@functools.cache
def compose():
    """Returns the command of Docker Compose. Reading a file needs no Docker engine."""
    if shutil.which("docker") and attempt("docker", "compose", "version").returncode == 0:
        return ["docker", "compose"]
    return [tool("docker-compose")]

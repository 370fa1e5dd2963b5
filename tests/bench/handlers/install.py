"""Builds the workers with the checkout's packages and the pinned peers, outside the packages."""

import filecmp
import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from rig import Command, run

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
# `cargo xtask` keeps the proxy variables under this prefix.
SAVED = "OUTBOX_TEST_SAVED_"
BUILD_ENVIRONMENT = {
    **os.environ,
    **{k.removeprefix(SAVED): v for k, v in os.environ.items() if k.startswith(SAVED)},
    "GOWORK": "off",
}
TYPESCRIPT_TOOLS = ROOT / "clients/typescript/node_modules"
# Release 1.1.0, and where it has this benchmark.
RELEASE, RELEASED_WORKERS = "4e6f7fa2", "xtask/bench/handlers"


@dataclass(frozen=True)
class Programs:
    outbox: Path
    typescript: Command
    go: Command


def install(outbox: Path, directory: Path) -> Programs:
    lock, installed = HERE / "node/package-lock.json", directory / "node_modules/.installed-lock"
    shutil.copytree(HERE / "node", directory, dirs_exist_ok=True)
    if not (installed.exists() and filecmp.cmp(lock, installed, shallow=False)):
        run(["npm", "ci", "--ignore-scripts", "--no-audit"], cwd=directory, env=BUILD_ENVIRONMENT)
        shutil.copy(lock, installed)
    if not TYPESCRIPT_TOOLS.exists():
        run([TYPESCRIPT_TOOLS.with_name("check"), "build"], env=BUILD_ENVIRONMENT)
    build(ROOT, HERE, directory)
    return programs(outbox, directory, directory)


def install_release(outbox: Path, directory: Path) -> Programs:
    """Builds the release's own workers, below the libraries that `install` put in `directory`."""
    tree = directory / RELEASE
    if not (tree / "worker").exists():
        shutil.rmtree(tree, ignore_errors=True)
        tree.mkdir()
        sources = ["clients/go", "clients/typescript", RELEASED_WORKERS]
        run(["git", "archive", "--output", tree / "sources.tar", RELEASE, *sources], cwd=ROOT)
        run(["tar", "-xf", "sources.tar"], cwd=tree)
        (tree / "clients/typescript/node_modules").symlink_to(TYPESCRIPT_TOOLS)
        build(tree, tree / RELEASED_WORKERS, tree)
    return programs(outbox, directory, tree)


def build(tree: Path, workers: Path, target: Path) -> None:
    package, copy = tree / "clients/typescript", target / "node_modules/commitsend"
    shutil.rmtree(copy, ignore_errors=True)
    run([TYPESCRIPT_TOOLS / ".bin/tsc", "--noCheck", "--outDir", copy / "dist"], cwd=package)
    shutil.copy(package / "package.json", copy)
    shutil.copy(workers / "node/worker.mjs", target)
    command: Command = ["go", "build", "-buildvcs=false", "-o", target / "worker", "."]
    run(command, cwd=workers / "go", env=BUILD_ENVIRONMENT)


def programs(outbox: Path, libraries: Path, workers: Path) -> Programs:
    # pg-boss needs Node.js 22, so every TypeScript side runs on the pinned one.
    node = libraries / "node_modules/.bin/node"
    return Programs(outbox, [node, workers / "worker.mjs"], [workers / "worker"])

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


@dataclass(frozen=True)
class Programs:
    outbox: Path
    typescript: Command
    go: Command


def install(outbox: Path, directory: Path) -> Programs:
    saved = {k.removeprefix(SAVED): v for k, v in os.environ.items() if k.startswith(SAVED)}
    environment = {**os.environ, **saved, "GOWORK": "off"}
    modules = directory / "node_modules"
    lock, installed = HERE / "node/package-lock.json", modules / ".installed-lock"
    shutil.copytree(HERE / "node", directory, dirs_exist_ok=True)
    if not (installed.exists() and filecmp.cmp(lock, installed, shallow=False)):
        run(["npm", "ci", "--ignore-scripts", "--no-audit"], cwd=directory, env=environment)
        shutil.copy(lock, installed)

    package, copy = ROOT / "clients/typescript", modules / "commitsend"
    run([package / "check", "build"], env=environment)
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(package / "dist", copy / "dist")
    shutil.copy(package / "package.json", copy)

    worker = directory / "worker"
    run(["go", "build", "-buildvcs=false", "-o", worker, "."], cwd=HERE / "go", env=environment)
    # pg-boss needs Node.js 22, so both TypeScript sides run on the pinned one.
    return Programs(outbox, [modules / ".bin/node", directory / "worker.mjs"], [worker])

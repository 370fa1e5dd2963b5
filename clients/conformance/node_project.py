"""Projects that use the TypeScript package."""

import re
import shutil
from pathlib import Path

from support import CLIENTS, DOWNLOADS, ROOT, build, run

PACKAGE = CLIENTS / "typescript"
PAGES = ("typescript", "typescript-migrations", "testing")


def documented(text: str) -> str:
    """The manual's one code block that contains `text`."""
    manual = "".join((ROOT / f"docs/clients/{page}.md").read_text() for page in PAGES)
    [block] = [each for each in re.findall(r"```\w+\n(.*?)```", manual, re.DOTALL) if text in each]
    return block


def copy_package(target: Path) -> None:
    build(PACKAGE)
    shutil.copytree(PACKAGE / "dist", target / "dist")
    shutil.copy(PACKAGE / "package.json", target)


def link_packages(project: Path) -> None:
    """Gives a project the package and its development dependencies, without a download."""
    copy_package(project / "node_modules/commitsend")
    for path in (PACKAGE / "node_modules").iterdir():
        (project / "node_modules" / path.name).symlink_to(path)


def install(project: Path, *packages: str) -> None:
    (project / "package.json").write_text("{}")
    options = ["--ignore-scripts", "--no-audit", "--no-fund"]
    run("npm", "install", *options, *packages, cwd=project, **DOWNLOADS)

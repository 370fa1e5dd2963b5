"""Projects that use the TypeScript package."""

import re
import shutil
from pathlib import Path

from support import CLIENTS, DOWNLOADS, ROOT, build, run

PACKAGE = CLIENTS / "typescript"


def code_blocks(heading: str) -> list[str]:
    """The code in one section of the package's manual."""
    page = (ROOT / "docs/clients/typescript.md").read_text()
    section = page.split(f"# {heading}\n")[1].split("\n#")[0]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)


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
    options = ["--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"]
    run("npm", "install", *options, *packages, cwd=project, **DOWNLOADS)

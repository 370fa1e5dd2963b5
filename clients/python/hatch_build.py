"""Adds the repository's schema scripts and licenses to the wheel and the sdist."""

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

SHARED = ("../schema.sql", "../schema.mysql.sql", "../../LICENSE-APACHE", "../../LICENSE-MIT")


class SharedFiles(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        if (root / "PKG-INFO").exists():  # An unpacked sdist already has them.
            return
        package = "src/commitsend" if self.target_name == "sdist" else "commitsend"
        for name in SHARED:
            path = (root / name).resolve(strict=True)
            build_data["force_include"][str(path)] = f"{package}/{path.name}"

"""Tags the wheel with the binary's platform. It works with any Python 3."""

import os

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class Platform(BuildHookInterface):
    def initialize(self, version, build_data):
        build_data["pure_python"] = False
        build_data["tag"] = f"py3-none-{os.environ['OUTBOX_WHEEL_PLATFORM']}"

"""Puts the server into a wheel, and takes the version from it.

The variable VECTORD_WHEEL_BINARY names the program, and VECTORD_WHEEL_PLATFORM the platform for
which it was built, such as manylinux_2_17_x86_64. VECTORD_WHEEL_NOTICES names the file that
tools/notices wrote. Without them, the wheel has only the client and fits every platform. A program
without the web console or the notices is refused.
"""

import os
import re
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

VERSION = re.compile(r'^const Version = "(.+)"$', re.MULTILINE)
CONSOLE = b"dist/index.html"  # a program that embeds the console's page contains its name


class Metadata(MetadataHookInterface):
    PLUGIN_NAME = "custom"

    def update(self, metadata: dict[str, Any]) -> None:
        source = Path(self.root).parents[1] / "api" / "api.go"
        metadata["version"] = VERSION.search(source.read_text())[1]


class Build(BuildHookInterface):
    PLUGIN_NAME = "custom"

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        licenses = f"vectord-{self.metadata.version}.dist-info/licenses"
        binary = os.environ.get("VECTORD_WHEEL_BINARY")
        if binary or Path(self.root, "../../cmd/vectord").exists():  # users may copy this folder out of the clone
            build_data["force_include"]["../../LICENSE"] = f"{licenses}/LICENSE"
        if binary:
            if CONSOLE not in Path(binary).read_bytes():
                raise RuntimeError(f"{binary} has no web console: install npm, run make web, and build it again")
            if not (notices := os.environ.get("VECTORD_WHEEL_NOTICES")):
                raise RuntimeError(f"{binary} needs its licenses: run tools/notices, and set VECTORD_WHEEL_NOTICES")
            build_data["force_include"][notices] = f"{licenses}/THIRD_PARTY_NOTICES"
            build_data["pure_python"] = False
            build_data["tag"] = "py3-none-" + os.environ["VECTORD_WHEEL_PLATFORM"]
            build_data["shared_scripts"][binary] = "vectord"

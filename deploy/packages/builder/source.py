"""What is released, and for which platform."""

import json
import os
import platform
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

from packaging.version import Version

from .commands import ReleaseError, run

ROOT = Path(__file__).resolve().parents[3]
SUMMARY = "Decides when each worker of a fleet may call a rate-limited API"
# The versions that Cargo, npm, Helm, pip and dpkg can all express, and put in the same order.
VERSION = re.compile(r"\d+\.\d+\.\d+(-(alpha|beta|rc)\.\d+)?")
NPM_MANIFESTS = ("package.json", "client/typescript/package.json", "client/typescript/package-lock.json")
CHART = "deploy/chart/Chart.yaml"


@dataclass(frozen=True)
class Platform:
    """`system` is `linux` or `macos`, and `machine` is `x86_64` or `aarch64`."""

    system: str
    machine: str

    @staticmethod
    def current() -> "Platform":
        system = {"Linux": "linux", "Darwin": "macos"}.get(platform.system())
        machine = {"x86_64": "x86_64", "aarch64": "aarch64", "arm64": "aarch64"}.get(platform.machine())
        if not system or not machine:
            raise ReleaseError(f"packages are made on Linux and macOS, x86_64 and arm64, not on {platform.platform()}")
        return Platform(system, machine)

    @property
    def is_linux(self) -> bool:
        return self.system == "linux"

    @property
    def rust_target(self) -> str:
        return f"{self.machine}-{'unknown-linux-gnu' if self.is_linux else 'apple-darwin'}"

    @property
    def architecture(self) -> str:
        """The machine's name in Debian and in container images."""
        return "amd64" if self.machine == "x86_64" else "arm64"


@dataclass(frozen=True)
class Release:
    version: str
    chart_version: str
    platform: Platform
    time_s: int
    """The Unix time of every packaged file, so that the same inputs give the same bytes."""

    @property
    def stem(self) -> str:
        """How the names of this platform's files begin."""
        return f"weir-{self.version}-{self.platform.system}-{self.platform.machine}"

    @property
    def python_version(self) -> str:
        return str(Version(self.version))

    @property
    def debian_version(self) -> str:
        """To dpkg, a hyphen would make a pre-release later than its release."""
        return self.version.replace("-", "~")


def read_release(root: Path, target: Platform) -> Release:
    """Takes the version from the workspace, and refuses if a file that repeats it disagrees."""
    version = tomllib.loads((root / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    if not VERSION.fullmatch(version):
        raise ReleaseError(f"Cargo.toml has the version {version}: use X.Y.Z, or add -alpha.N, -beta.N or -rc.N")
    repeated = {f"version in {name}": json.loads((root / name).read_text()).get("version") for name in NPM_MANIFESTS}
    repeated[f"appVersion in {CHART}"] = chart_field(root, "appVersion")
    if wrong := [f"\n  {place} is {value}" for place, value in repeated.items() if value != version]:
        raise ReleaseError(f"Cargo.toml has the version {version}; set these to the same:{''.join(wrong)}")
    return Release(version, chart_field(root, "version"), target, source_time_s(root))


def chart_field(root: Path, key: str) -> str:
    found = re.search(rf"""^{key}: *["']?([^"'\s]+)""", (root / CHART).read_text(), re.MULTILINE)
    if not found:
        raise ReleaseError(f"{CHART} has no {key}")
    return found[1]


def source_time_s(root: Path) -> int:
    given = os.environ.get("SOURCE_DATE_EPOCH")
    if not given and not (root / ".git").exists():
        raise ReleaseError("this is no git checkout: set SOURCE_DATE_EPOCH to the Unix time of the source")
    text = given or run("git", "log", "-1", "--format=%ct", cwd=root).strip()
    if not text.isdecimal():
        raise ReleaseError(f"SOURCE_DATE_EPOCH is {text!r}: give whole seconds since 1970")
    return int(text)

"""The crates that are linked into a binary."""

import json
import re
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

from .binaries import Binary
from .commands import ReleaseError, run
from .source import ROOT, Platform


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str
    license: str = field(compare=False)
    """An SPDX expression."""
    authors: tuple[str, ...] = field(compare=False)
    directory: Path = field(compare=False)
    sha256: str | None = field(compare=False)
    """Of its archive on crates.io. The crates of this workspace have none."""


# Each crate with its direct dependencies. The first is the binary's own.
Graph = dict[Crate, set[Crate]]


def linked_into(binary: Binary, platform: Platform) -> Graph:
    """Asks `cargo tree`, since the graph of `cargo metadata` has the features of the whole workspace and its tests."""
    crates = all_crates(platform)
    selection = ["--package", binary.package, *binary.features, "--target", platform.rust_target]
    shape = ["--edges=normal,no-proc-macro", "--prefix=depth", "--color=never"]
    tree = run("cargo", "tree", "--locked", *selection, *shape, cwd=ROOT)
    graph: Graph = {}
    path: list[Crate] = []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        crate = crates[name, version]
        if not crate.license:
            raise ReleaseError(f"the crate {name} {version} names no licence, so it cannot be distributed")
        del path[int(depth) :]
        if path:
            graph[path[-1]].add(crate)
        path.append(crate)
        graph.setdefault(crate, set())
    return graph


def all_crates(platform: Platform) -> dict[tuple[str, str], Crate]:
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(it["name"], it["version"]): it.get("checksum") for it in locked}
    flags = ["--locked", "--all-features", "--format-version=1", "--filter-platform", platform.rust_target]
    crates = {}
    for package in json.loads(run("cargo", "metadata", *flags, cwd=ROOT))["packages"]:
        key = package["name"], package["version"]
        # Old crates write a choice of licences with a slash.
        expression = re.sub(r"\s*/\s*", " OR ", package["license"] or "")
        directory = Path(package["manifest_path"]).parent
        crates[key] = Crate(*key, expression, tuple(package["authors"]), directory, checksums[key])
    return crates

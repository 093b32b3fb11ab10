"""The wheels of the client and of the program, and the client's source distribution.

A wheel is put together here, and not by maturin, so that a given binary takes the same path as one just compiled.
"""

import json
import sys
from pathlib import Path

from .binaries import oldest_macos_of
from .build import Build
from .commands import ReleaseError, run
from .files import File, Tree, below, compress, pack, unpack, write
from .notices import legal_files
from .readme import for_package
from .source import ROOT, SUMMARY

# The lowest Python whose stable ABI the module uses: the feature abi3-py310 of pyo3 in Cargo.toml.
CLIENT_ABI = "cp310-abi3"
PROGRAM_METADATA = """\
Metadata-Version: 2.4
Name: weir-server
Version: {version}
Summary: {summary}
License-Expression: Apache-2.0
Description-Content-Type: text/markdown

{description}"""


def sdist(build: Build, out: Path) -> None:
    stem = f"weir_client-{build.release.python_version}"
    tree = below(stem, client_source(build) | {"LICENSE": File.read(ROOT / "LICENSE")})
    (out / f"{stem}.tar.gz").write_bytes(compress(pack(tree, build.release.time_s)))


def wheels(build: Build, out: Path) -> None:
    client_wheel(build, out)
    program_wheel(build, out)


def client_source(build: Build) -> Tree:
    """The files of maturin's source distribution, with a description that can be read outside the checkout."""
    folder = build.new_folder()
    run("maturin", "sdist", "--out", folder, cwd=ROOT / "client/python")
    (archive,) = folder.iterdir()
    tree = {name.partition("/")[2]: entry for name, entry in unpack(archive.read_bytes()).items()}
    for name in ("PKG-INFO", "README.md"):
        described = tree[name]
        assert isinstance(described, File)
        tree[name] = File(for_package(described.content.decode(), "client/python").encode())
    return tree


def client_wheel(build: Build, out: Path) -> None:
    source, version = client_source(build), build.release.python_version
    tree = {name: entry for name, entry in source.items() if name.startswith("weir_client/")}
    tree["weir_client/_native.abi3.so"] = File.read(build.module, 0o755)
    program = "import weir_client; print(weir_client.__version__)"
    reported = run(sys.executable, "-c", program, cwd=write(tree, build.new_folder())).strip()
    if reported != build.release.version:
        raise ReleaseError(f"{build.module} has the version {reported}: build {build.release.version} anew")

    metadata = source["PKG-INFO"]
    assert isinstance(metadata, File)
    tree |= dist_info(f"weir_client-{version}", metadata.content, CLIENT_ABI, legal_files(build.module_crates))
    pack_wheel(build, tree, build.module, out)


def program_wheel(build: Build, out: Path) -> None:
    """The script is the binary itself, so no Python stands between a signal and the node."""
    version = build.release.python_version
    stem = f"weir_server-{version}"
    shared = dict(build.program_files)
    tree = below(f"{stem}.data", {"scripts/weir": shared.pop("bin/weir")} | below("data", shared))
    description = for_package((ROOT / "deploy/packages/weir-server.md").read_text(), "deploy/packages")
    metadata = PROGRAM_METADATA.format(version=version, summary=SUMMARY, description=description).encode()
    tree |= dist_info(stem, metadata, "py3-none", build.program_legal_files)
    pack_wheel(build, tree, build.program, out)


def dist_info(stem: str, metadata: bytes, abi: str, legal: Tree) -> Tree:
    """Names the platform `any` until `pack_wheel` has found the true one."""
    fields, _, description = metadata.partition(b"\n\n")
    fields += "".join(f"\nLicense-File: {name}" for name in legal).encode()
    wheel = f"Wheel-Version: 1.0\nGenerator: weir\nRoot-Is-Purelib: false\nTag: {abi}-any\n"
    files: Tree = {"METADATA": File(fields + b"\n\n" + description), "WHEEL": File(wheel.encode())}
    return below(f"{stem}.dist-info", files | below("licenses", legal))


def pack_wheel(build: Build, tree: Tree, binary: Path, out: Path) -> None:
    """Tags the wheel with the oldest system that its binary runs on."""
    folder, platform = build.new_folder(), build.release.platform
    run("wheel", "pack", write(tree, build.new_folder()), "--dest-dir", folder)
    (wheel,) = folder.iterdir()
    if platform.is_linux:
        tag = json.loads(run("auditwheel", "show", "--json", wheel))["overall_tag"]
        if not tag.startswith("manylinux_"):
            raise ReleaseError(f"{binary} fits no manylinux tag:\n{run('auditwheel', 'show', wheel)}")
    else:
        # From macOS 11 on, pip knows only whole versions. A later one is never a false promise.
        oldest = oldest_macos_of(binary)
        major = max(11, oldest.major + (oldest.minor > 0))
        tag = f"macosx_{major}_0_{platform.machine.replace('aarch64', 'arm64')}"
    name = run("wheel", "tags", "--platform-tag", tag, wheel).strip()
    (folder / name).rename(out / name)

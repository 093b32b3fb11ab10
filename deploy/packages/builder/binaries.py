"""The program and the Python module: how they are compiled, and what they need of a system."""

import json
import re
from dataclasses import dataclass
from pathlib import Path

from elftools.elf.dynamic import DynamicSection
from elftools.elf.elffile import ELFFile
from elftools.elf.gnuversions import GNUVerNeedSection
from packaging.version import Version

from .commands import ReleaseError, run
from .source import Platform

# That of RHEL 8 and Debian 10. Zig links against it on a machine with any glibc.
OLDEST_GLIBC = "2.28"
# The first version for Apple's own processors.
OLDEST_MACOS = "11.0"


@dataclass(frozen=True)
class Binary:
    """How cargo is asked for a binary."""

    package: str
    profile: str
    is_module: bool
    features: tuple[str, ...] = ()


PROGRAM = Binary("weir-node", "dist", is_module=False)
MODULE = Binary("weir-python", "python-dist", is_module=True, features=("--features", "extension"))


def system_unwinder() -> Path:
    """libgcc, which a module has to use in place of the unwinder that Zig brings.

    At its exit, Python ends daemon threads with `pthread_exit`, and glibc unwinds their stacks with libgcc. A frame of
    the module that reads that state with another unwinder crashes the process.
    """
    path = Path(run("cc", "-print-file-name=libgcc_s.so.1").strip())
    if not path.is_absolute():
        raise ReleaseError("cc does not find libgcc_s.so.1: install libgcc, which the Python module is linked to")
    return path.resolve()


def compile_binary(binary: Binary, workspace: Path, platform: Platform) -> Path:
    """Builds for the oldest supported system. Sets no RUSTFLAGS, which would replace those of .cargo/config.toml."""
    arguments = ["--locked", "--package", binary.package, "--profile", binary.profile, *binary.features]
    arguments += ["--lib"] if binary.is_module else ["--bin", "weir"]
    # The stable ABI needs no interpreter to build for, and a module must not be linked to one.
    env = {"PYO3_NO_PYTHON": "1", "PYO3_BUILD_EXTENSION_MODULE": "1"}
    # Asked to strip debug information, Zig also drops the names of functions, and a node's backtrace would be empty.
    strips_afterwards = platform.is_linux and not binary.is_module
    if strips_afterwards:
        # Cargo ignores a profile's own `strip` for a package that has any setting of its own.
        arguments += ["--config", f'profile.{binary.profile}.package.{binary.package}.strip="none"']
    if platform.is_linux:
        subcommand = "rustc" if binary.is_module else "zigbuild"
        command = ["cargo-zigbuild", subcommand, "--target", f"{platform.rust_target}.{OLDEST_GLIBC}", *arguments]
        if binary.is_module:
            command += ["--", "-C", f"link-arg={system_unwinder()}"]
    else:
        env["MACOSX_DEPLOYMENT_TARGET"] = OLDEST_MACOS
        command = ["cargo", "rustc", "--target", platform.rust_target, *arguments]
        if binary.is_module:
            command += ["--", "-Clink-arg=-undefined", "-Clink-arg=dynamic_lookup"]
    run(*command, cwd=workspace, env=env, show_progress=True)

    metadata = json.loads(run("cargo", "metadata", "--no-deps", "--format-version=1", cwd=workspace))
    name = f"libweir_python.{'so' if platform.is_linux else 'dylib'}" if binary.is_module else "weir"
    path = Path(metadata["target_directory"], platform.rust_target, binary.profile, name)
    if strips_afterwards:
        run("strip", "--strip-debug", path)
    return path


@dataclass(frozen=True)
class Needs:
    """What a binary for Linux loads: libraries by their file names, and the oldest glibc that has all its symbols."""

    libraries: frozenset[str]
    glibc: Version


def needs_of(binary: Path) -> Needs:
    libraries: set[str] = set()
    versions: set[str] = set()
    with binary.open("rb") as file:
        for section in ELFFile(file).iter_sections():
            if isinstance(section, DynamicSection):
                # pyelftools sets this attribute at run time.
                libraries |= {tag.needed for tag in section.iter_tags("DT_NEEDED")}  # type: ignore[attr-defined]
            elif isinstance(section, GNUVerNeedSection):
                versions |= {need.name for _, needs in section.iter_versions() for need in needs}
    glibc = [Version(found[1]) for name in versions if (found := re.fullmatch(r"GLIBC_([\d.]+)", name))]
    if not glibc:
        raise ReleaseError(f"{binary} is not linked to glibc: build it for a target that ends in -linux-gnu")
    return Needs(frozenset(libraries), max(glibc))


def oldest_macos_of(binary: Path) -> Version:
    commands = run("otool", "-l", binary)
    # Binaries for systems before 10.14 have the second form.
    found = re.search(r"(?:\bminos|LC_VERSION_MIN_MACOSX\s+cmdsize \d+\s+version) ([\d.]+)", commands)
    if not found:
        raise ReleaseError(f"{binary} names no oldest macOS: build it with MACOSX_DEPLOYMENT_TARGET={OLDEST_MACOS}")
    return Version(found[1])

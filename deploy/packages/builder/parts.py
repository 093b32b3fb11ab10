"""The parts of a release, and the folder that they end up in."""

import hashlib
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from .archives import chart, npm, tarball
from .build import Build
from .commands import ReleaseError
from .debian import deb
from .image import image
from .sbom import sbom
from .source import Platform, Release
from .wheels import sdist, wheels

CHECKSUMS = "SHA256SUMS"


@dataclass(frozen=True)
class Part:
    write: Callable[[Build, Path], None]
    patterns: tuple[str, ...]
    """The names of its files, as globs in which `r` is the `Release`."""
    needs_linux: bool = False

    def owns(self, file: Path, release: Release) -> bool:
        return any(fnmatchcase(file.name, pattern.format(r=release)) for pattern in self.patterns)


# What compiles nothing comes first, and then the image's downloads, so that their failures do not wait for a build.
PARTS = {
    "chart": Part(chart, ("weir-chart-{r.chart_version}.tgz",)),
    "npm": Part(npm, ("weir-client-{r.version}.tgz",)),
    "sdist": Part(sdist, ("weir_client-{r.python_version}.tar.gz",)),
    "sbom": Part(sbom, ("{r.stem}.cdx.json", "{r.stem}-notices.tar.gz")),
    "image": Part(image, ("{r.stem}-image.tar", "{r.stem}-image.cdx.json"), needs_linux=True),
    "tarball": Part(tarball, ("{r.stem}.tar.gz",)),
    "deb": Part(deb, ("weir_{r.version}_{r.platform.architecture}.deb",), needs_linux=True),
    "wheels": Part(wheels, ("weir_client-{r.python_version}-*.whl", "weir_server-{r.python_version}-*.whl")),
}


def choose(names: list[str], platform: Platform) -> dict[str, Part]:
    """Without names, all parts that the platform has."""
    possible = {name: part for name, part in PARTS.items() if platform.is_linux or not part.needs_linux}
    for name in names:
        if name not in possible:
            problem = "can be made only on Linux" if name in PARTS else "is no part of a release"
            raise ReleaseError(f"`{name}` {problem}: choose from {', '.join(possible)}")
    return {name: part for name, part in possible.items() if name in names or not names}


def make(chosen: dict[str, Part], build: Build, out: Path) -> list[Path]:
    """Replaces the files of the chosen parts and keeps those of the others. Returns all that the folder then holds."""
    earlier = packages_in(out, build.release)
    fresh = build.new_folder()
    for name, part in chosen.items():
        print(f"==> {name}", flush=True)
        part.write(build, fresh)

    out.mkdir(parents=True, exist_ok=True)
    for file in earlier:
        if any(part.owns(file, build.release) for part in chosen.values()):
            file.unlink()
    for file in fresh.iterdir():
        shutil.move(file, out / file.name)
    files = packages_in(out, build.release)
    (out / CHECKSUMS).write_text("".join(f"{hashlib.sha256(it.read_bytes()).hexdigest()}  {it.name}\n" for it in files))
    return [*files, out / CHECKSUMS]


def packages_in(out: Path, release: Release) -> list[Path]:
    """Refuses a folder with anything else in it, which would be taken for a part of this release."""
    if out.exists() and not out.is_dir():
        raise ReleaseError(f"{out} is no folder: name another in WEIR_DIST")
    files = sorted(file for file in out.glob("[!.]*") if file.name != CHECKSUMS)
    if strays := [file.name for file in files if not any(part.owns(file, release) for part in PARTS.values())]:
        raise ReleaseError(
            f"{out} holds {', '.join(strays)}, which is not of {release.stem}: empty it, or name another in WEIR_DIST"
        )
    return files

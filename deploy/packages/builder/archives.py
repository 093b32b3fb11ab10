"""The tarball, the npm package and the Helm chart."""

import json
import shutil
from pathlib import Path

from .build import Build
from .commands import run
from .files import below, compress, pack, unpack
from .readme import for_package
from .source import ROOT


def tarball(build: Build, out: Path) -> None:
    """Has no entries for folders, so that unpacking it into /usr/local leaves their owners and modes alone."""
    release = build.release
    tree = below(release.stem, build.server_files("/usr/local"))
    (out / f"{release.stem}.tar.gz").write_bytes(compress(pack(tree, release.time_s)))


def npm(build: Build, out: Path) -> None:
    """Compiles a copy, so that nothing left in the checkout's `dist` is packed."""
    copy = build.new_folder() / "package"
    shutil.copytree(ROOT / "client/typescript", copy, ignore=shutil.ignore_patterns("dist", "node_modules"))
    shutil.copy(ROOT / "LICENSE", copy)
    readme = copy / "README.md"
    readme.write_text(for_package(readme.read_text(), "client/typescript"))
    run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", cwd=copy)
    run("npm", "run", "prepack", cwd=copy)
    manifest = json.loads((copy / "package.json").read_text())
    # `private` keeps a checkout from being published by accident. A user has no need of the other two.
    manifest = {key: value for key, value in manifest.items() if key not in ("private", "scripts", "devDependencies")}
    (copy / "package.json").write_text(json.dumps(manifest, indent=2) + "\n")
    run("npm", "pack", "--pack-destination", out, cwd=copy)


def chart(build: Build, out: Path) -> None:
    copy = build.new_folder() / "weir"
    shutil.copytree(ROOT / "deploy/chart", copy)
    shutil.copy(ROOT / "LICENSE", copy)
    packed = build.new_folder()
    run("helm", "package", copy, "--destination", packed)
    (archive,) = packed.iterdir()
    # Packed anew, since Helm keeps the times of this machine's files.
    content = compress(pack(unpack(archive.read_bytes()), build.release.time_s))
    # Helm's own name would look like that of the program's tarball.
    (out / f"weir-chart-{build.release.chart_version}.tgz").write_bytes(content)

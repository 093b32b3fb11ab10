"""The command line. `.ci/release` describes the arguments and variables."""

import os
import sys
import tempfile
from pathlib import Path

from . import parts
from .build import Build
from .commands import ReleaseError
from .readme import source_url
from .source import ROOT, Platform, read_release


def path_in(variable: str) -> Path | None:
    value = os.environ.get(variable)
    return Path(value).resolve() if value else None


def main(names: list[str]) -> None:
    release = read_release(ROOT, Platform.current())
    chosen = parts.choose(names, release.platform)
    # A wrong one is refused now, and not after the build.
    source_url()
    out = path_in("WEIR_DIST") or ROOT / "dist"
    # The modes of files in a package must not depend on who builds it.
    os.umask(0o022)
    os.environ["SOURCE_DATE_EPOCH"] = str(release.time_s)
    with tempfile.TemporaryDirectory(prefix="weir-release-") as scratch:
        build = Build(release, Path(scratch), path_in("WEIR_BIN"), path_in("WEIR_MODULE"))
        for file in parts.make(chosen, build, out):
            print(f"{file.stat().st_size / 2**20:6.1f} MiB  {file}")


try:
    main(sys.argv[1:])
except ReleaseError as error:
    sys.exit(f"error: {error}")

"""The Debian package. Its fixed files are in deploy/packages/debian."""

import hashlib
from email.utils import formatdate
from pathlib import Path
from string import Template

from .binaries import Needs, needs_of
from .build import COMPLETIONS, Build
from .commands import ReleaseError, run
from .files import Directory, File, Tree, below, compress, write
from .source import ROOT

FILES = ROOT / "deploy/packages/debian"
MAINTAINER = "The Weir authors <maintainers@weir.invalid>"
GLIBC_LIBRARIES = ("ld-linux", "libc.so", "libdl.so", "libm.so", "libpthread.so", "librt.so", "libutil.so")


def deb(build: Build, out: Path) -> None:
    release = build.release
    values = {
        "version": release.debian_version,
        "architecture": release.platform.architecture,
        "maintainer": MAINTAINER,
        "date": formatdate(release.time_s).replace("-0000", "+0000"),
        "libraries": ", ".join(dependencies(needs_of(build.program))),
    }

    def filled(name: str) -> bytes:
        return Template((FILES / name).read_text()).substitute(values).encode()

    usr = build.server_files("/usr")
    usr["share/zsh/vendor-completions/_weir"] = usr.pop(COMPLETIONS["zsh"])
    # Debian keeps one copy of the Apache licence, to which `copyright` points.
    del usr["share/doc/weir/LICENSE"]
    usr["share/doc/weir/copyright"] = File.read(FILES / "copyright")
    usr["share/doc/weir/changelog.gz"] = File(compress(filled("changelog")))
    usr["share/doc/weir/NEWS.gz"] = File(compress((ROOT / "CHANGELOG.md").read_bytes()))
    usr["share/lintian/overrides/weir"] = File.read(FILES / "lintian-overrides")
    data = below("usr", usr) | {"etc/weir": Directory()}

    contents = {name: entry.content for name, entry in sorted(data.items()) if isinstance(entry, File)}
    values["size_kib"] = str(sum(len(content) // 1024 + 1 for content in contents.values()))
    sums = (f"{hashlib.md5(it, usedforsecurity=False).hexdigest()}  {name}\n" for name, it in contents.items())
    control: Tree = {name: File.read(FILES / name, 0o755) for name in ("postinst", "prerm", "postrm")}
    control |= {"control": File(filled("control")), "md5sums": File("".join(sums).encode())}

    folder = write(data | below("DEBIAN", control), build.new_folder())
    name = f"weir_{release.version}_{release.platform.architecture}.deb"
    # Ubuntu's default is zstd, which Debian reads only from version 12 on.
    run("dpkg-deb", "--root-owner-group", "-Zxz", "--build", folder, out / name)


def dependencies(needs: Needs) -> list[str]:
    """Read from the program, since dpkg-shlibdeps would answer for the libraries of the machine that packs it."""
    others = {name for name in needs.libraries if not name.startswith(GLIBC_LIBRARIES)}
    if unknown := others - {"libgcc_s.so.1"}:
        raise ReleaseError(f"the program loads {', '.join(sorted(unknown))}: it may need only glibc and libgcc")
    return [f"libc6 (>= {needs.glibc})", *(["libgcc-s1"] if others else [])]

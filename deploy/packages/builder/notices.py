"""The notices that the licences of other people's code ask to be passed on with a binary."""

import re
from collections import defaultdict
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from .commands import ReleaseError, run
from .crates import Crate
from .files import File, Tree
from .source import ROOT

NOTICE_FILE = re.compile(r"((un)?licen[cs]e|copying|copyright|notice)(?!.*\.rs$)", re.IGNORECASE)
# Crates that carry a C library also carry its tools and tests, which are not linked and have other licences.
NOT_LINKED = {"contrib", "examples", "programs", "tests"}
RULE = "=" * 100
OPENING = """\
Weir contains the following software of others. Each section names crates, whose source is at https://crates.io, and
gives a licence or notice that they come with. RUST-NOTICES.html has those of Rust's standard library.
"""


def legal_files(crates: Iterable[Crate]) -> Tree:
    """What goes with every copy of a binary that is made of these crates."""
    return {
        "LICENSE": File.read(ROOT / "LICENSE"),
        "THIRD-PARTY-NOTICES.txt": File(notices(crates).encode()),
        "RUST-NOTICES.html": File.read(rust_document("COPYRIGHT-library.html")),
    }


def notices(crates: Iterable[Crate]) -> str:
    """Gives each text once, under all crates that have it."""
    users: defaultdict[str, list[str]] = defaultdict(list)
    for crate in sorted({crate for crate in crates if crate.sha256}):
        for origin, text in texts_of(crate).items():
            users[text.strip("\n")].append(f"{crate.name} {crate.version} ({crate.license}), {origin}")
    return OPENING + "".join("\n".join(["", RULE, *names, RULE, "", text, ""]) for text, names in users.items())


def texts_of(crate: Crate) -> dict[str, str]:
    """By where each comes from. Files in folders belong to code that the crate has taken from elsewhere."""
    paths = sorted(path.relative_to(crate.directory) for path in crate.directory.rglob("*") if path.is_file())
    paths = [path for path in paths if any(map(NOTICE_FILE.match, path.parts)) and NOT_LINKED.isdisjoint(path.parts)]
    texts = {str(path): (crate.directory / path).read_text("utf-8", errors="replace") for path in paths}
    if not any(NOTICE_FILE.match(path.parts[0]) for path in paths):
        texts["standard text"] = standard_text(crate)
    return texts


def standard_text(crate: Crate) -> str:
    """For a crate that was published without its licence file."""
    choices = crate.license.split(" OR ")
    if "Apache-2.0" in choices:
        return (ROOT / "LICENSE").read_text()
    if "MIT" in choices:
        holders = ", ".join(crate.authors) or f"the authors of {crate.name}"
        return rust_document("licenses/MIT.txt").read_text().replace("<year> <copyright holders>", holders)
    raise ReleaseError(f"{crate.name} {crate.version} has no licence file: add {crate.license} to {__file__}")


@cache
def rust_document(name: str) -> Path:
    path = Path(run("rustc", "--print=sysroot", cwd=ROOT).strip(), "share/doc/rust", name)
    if not path.is_file():
        raise ReleaseError(f"{path} is missing: use a Rust toolchain from rustup")
    return path

"""What the builder refuses, and what it leaves in its folder. ../tests/packages tries the packages themselves."""

import json
from pathlib import Path

import pytest
from packaging.version import Version

from builder import parts
from builder.binaries import Needs
from builder.build import Build
from builder.commands import ReleaseError
from builder.crates import Crate
from builder.debian import dependencies
from builder.notices import notices
from builder.parts import Part
from builder.readme import for_package
from builder.source import CHART, NPM_MANIFESTS, ROOT, Platform, Release, read_release

LINUX = Platform("linux", "x86_64")
RELEASE = Release("7.8.9", "3.0.0", LINUX, time_s=0)


@pytest.fixture(autouse=True)
def source_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SOURCE_DATE_EPOCH", "1000000000")


def checkout(root: Path, version: str) -> Path:
    files = {name: json.dumps({"version": version}) for name in NPM_MANIFESTS}
    files["Cargo.toml"] = f'workspace.package.version = "{version}"'
    files[CHART] = f'version: 3.0.0\nappVersion: "{version}"\n'
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def test_the_versions_of_this_checkout_agree() -> None:
    assert f'version = "{read_release(ROOT, LINUX).version}"' in (ROOT / "Cargo.toml").read_text()


@pytest.mark.parametrize("name", [*NPM_MANIFESTS, CHART])
def test_a_file_with_another_version_is_named(name: str, tmp_path: Path) -> None:
    file = checkout(tmp_path, "7.8.9") / name
    file.write_text(file.read_text().replace("7.8.9", "7.8.8"))
    with pytest.raises(ReleaseError, match=rf"the same:\n  \w+ in {name} is 7.8.8$"):
        read_release(tmp_path, LINUX)


def test_a_candidate_comes_before_its_release_for_pip_and_dpkg(tmp_path: Path) -> None:
    release = read_release(checkout(tmp_path, "7.8.9-rc.1"), LINUX)
    assert (release.python_version, release.debian_version) == ("7.8.9rc1", "7.8.9~rc.1")
    with pytest.raises(ReleaseError, match=r"-rc\.N"):
        read_release(checkout(tmp_path, "7.8.9-nightly"), LINUX)


def test_parts_are_chosen_by_name_and_platform() -> None:
    macos = Platform("macos", "aarch64")
    assert list(parts.choose(["wheels", "npm"], LINUX)) == ["npm", "wheels"]
    assert parts.choose([], LINUX).keys() - parts.choose([], macos).keys() == {"deb", "image"}
    with pytest.raises(ReleaseError, match="only on Linux"):
        parts.choose(["deb"], macos)
    with pytest.raises(ReleaseError, match=r"`rpm` is no part.*tarball"):
        parts.choose(["rpm"], LINUX)


def test_a_given_program_must_be_of_this_version(tmp_path: Path) -> None:
    program = tmp_path / "weir"
    with pytest.raises(ReleaseError, match="WEIR_BIN names"):
        _ = Build(RELEASE, tmp_path, program, None).program
    program.write_text("#!/bin/sh\necho 'weir 7.8.90 (unknown)'")
    program.chmod(0o755)
    with pytest.raises(ReleaseError, match=r"build weir 7\.8\.9 anew"):
        _ = Build(RELEASE, tmp_path, program, None).program


def test_a_run_replaces_only_its_parts_and_only_if_it_succeeds(tmp_path: Path) -> None:
    build, out = Build(RELEASE, tmp_path, None, None), tmp_path / "dist"

    def make(part: str, name: str) -> list[str]:
        def write(_: Build, folder: Path) -> None:
            (folder / name).touch(exist_ok=False)

        return [file.name for file in parts.make({part: Part(write, parts.PARTS[part].patterns)}, build, out)]

    make("npm", "weir-client-7.8.9.tgz")
    make("wheels", "weir_client-7.8.9-old.whl")
    expected = ["weir-client-7.8.9.tgz", "weir_client-7.8.9-new.whl", "SHA256SUMS"]
    assert make("wheels", "weir_client-7.8.9-new.whl") == expected
    assert (out / "SHA256SUMS").read_text().split()[1::2] == expected[:2]

    with pytest.raises(FileNotFoundError):
        make("wheels", "no/such/folder")
    (out / "weir-client-7.8.8.tgz").touch()
    with pytest.raises(ReleaseError, match=r"holds weir-client-7\.8\.8\.tgz"):
        make("npm", "weir-client-7.8.9.tgz")
    assert {file.name for file in out.iterdir()} == {*expected, "weir-client-7.8.8.tgz"}


def test_a_description_has_no_link_that_needs_the_checkout(monkeypatch: pytest.MonkeyPatch) -> None:
    others = " [b](#own) [c](https://example.com/c)"
    text = "[the\nguide](../../README.md#limits)" + others
    monkeypatch.delenv("WEIR_SOURCE_URL", raising=False)
    assert for_package(text, "client/go") == "the\nguide (`README.md` in Weir's source)" + others
    monkeypatch.setenv("WEIR_SOURCE_URL", "https://example.com/v1/")
    assert for_package(text, "client/go") == "[the\nguide](https://example.com/v1/README.md#limits)" + others
    monkeypatch.setenv("WEIR_SOURCE_URL", "example.com")
    with pytest.raises(ReleaseError, match="give an https URL"):
        for_package(text, "client/go")


def test_the_deb_depends_on_what_the_program_loads() -> None:
    def of(*libraries: str) -> list[str]:
        return dependencies(Needs(frozenset(libraries), Version("2.28")))

    assert of("libc.so.6", "libpthread.so.0") == ["libc6 (>= 2.28)"]
    assert of("libc.so.6", "libgcc_s.so.1") == ["libc6 (>= 2.28)", "libgcc-s1"]
    with pytest.raises(ReleaseError, match="libssl"):
        of("libc.so.6", "libssl.so.3")


def test_notices_have_each_text_once_and_miss_no_crate(tmp_path: Path) -> None:
    def crate(name: str, expression: str, files: dict[str, str]) -> Crate:
        for path, text in ({"src/lib.rs": ""} | files).items():
            (tmp_path / name / path).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name / path).write_text(text)
        return Crate(name, "1.0.0", expression, ("Its authors",), tmp_path / name, sha256="00")

    with_c = crate("a", "MIT", {"LICENSE": "shared", "c/lib/COPYING": "of C", "c/tests/COPYING": "unlinked"})
    text = notices([with_c, crate("b", "MIT", {"license-mit.txt": "shared"}), crate("bare", "MIT", {})])
    assert [text.count(it) for it in ("shared", "of C", "unlinked", "(c) Its authors")] == [1, 1, 0, 1]
    assert "a 1.0.0 (MIT), LICENSE\nb 1.0.0 (MIT), license-mit.txt\n" in text
    with pytest.raises(ReleaseError, match="has no licence file"):
        notices([crate("odd", "Zlib", {})])

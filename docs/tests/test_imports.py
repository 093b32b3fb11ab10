"""The reader of imports finds each way in which one module can name another, and nothing else."""

from pathlib import Path

import pytest

from imports import Library, in_cycles

FILES = {
    "lib.rs": "mod high; mod low; mod other; pub use high::{inner as renamed, Thing}; pub use std::fmt;",
    "high.rs": "use crate::low::Part; macro_rules! shout { () => {} }",
    "other.rs": "",
    "low/mod.rs": "mod deep;",
    "low/deep.rs": "",
}
LAYERS = ["high", "low", "other"]


def upward_imports(src: Path, file: str, line: str) -> list[str]:
    """The findings in a library of three modules, one of whose files has got a second line."""
    (src / "low").mkdir()
    for name, text in FILES.items():
        (src / name).write_text(f"{text}\n{line}\n" if name == file else text)
    return Library.read(src).upward_imports(LAYERS)


@pytest.mark.parametrize(
    ("file", "line"),
    [
        ("low/mod.rs", "use crate::high;"),
        ("low/mod.rs", "pub(crate) use crate::{other::{self, A as B}, high::{Thing, inner::*}};"),
        ("low/mod.rs", "use {std::fmt, crate::high::Thing};"),
        ("low/mod.rs", "use super::high::Thing;"),
        ("low/mod.rs", "use self::super::high::Thing;"),
        ("low/mod.rs", "mod inline { use super::super::high::Thing; }"),
        ("low/mod.rs", "mod inline { fn f() {} } use super::high::Thing;"),
        ("low/deep.rs", "use super::super::high::Thing;"),
        ("low/deep.rs", "use super::{super::high::Thing, Part};"),
        ("low/deep.rs", "fn f() -> impl Sized + use<> { crate::high::make::<u8>() }"),
        ("low/deep.rs", "fn f() { other::<crate::high::Thing>() }"),
        ("low/deep.rs", "use crate::renamed::Thing;"),
        ("low/deep.rs", "fn f(_: crate::Thing) {}"),
        ("low/deep.rs", "macro_rules! make { () => { $crate::high::make() } }"),
        ("low/deep.rs", "fn f() { shout!() }"),
        ("low/deep.rs", 'struct S(#[serde(with = "crate::high")] u8);'),
        ("low/deep.rs", "fn f<'a>(_: &'a u8) { g('\"', '\\'', \"//\", crate::high::X, \"\") }"),
        ("low/deep.rs", "#[cfg(test)] mod tests { fn f() {} } use crate::high;"),
        ("low/deep.rs", "struct S { #[cfg(test)] a: u8, b: crate::high::Thing }"),
        ("low/deep.rs", "#[cfg(not(test))] use crate::high;"),
    ],
)
def test_a_cycle_is_found_and_its_upward_import_is_named(tmp_path: Path, file: str, line: str) -> None:
    assert upward_imports(tmp_path, file, line) == [f"{tmp_path / file}:2: low imports high, which is above it"]


@pytest.mark.parametrize(
    "line",
    [
        "use crate::{fmt, low::Part, other::Thing};",
        "use super::high;",
        "mod inline { use super::super::high; }",
        "/// See [`crate::high`].",
        "/* a /* nested */ crate::high */",
        'const A: &str = "a \\" use crate::high;";',
        'const A: &str = r#"a " use crate::high;"#;',
        "#[cfg(test)] mod tests { fn f() {} use crate::high; }",
        "#[cfg(test)] mod tests;",
        "pub(super) fn f() { assert!(true) }",
    ],
)
def test_what_imports_nothing_from_above_passes(tmp_path: Path, line: str) -> None:
    assert upward_imports(tmp_path, "low/deep.rs", line) == []


@pytest.mark.parametrize(
    "line",
    [
        "use super::*;",
        "use crate as root;",
        "use crate::DefinedInTheRoot;",
        "extern crate self as library;",
        '#[path = "../high.rs"] mod copy;',
        'include!("../high.rs");',
    ],
)
def test_what_could_hide_an_import_is_refused(tmp_path: Path, line: str) -> None:
    with pytest.raises(ValueError, match=r"mod\.rs:2: cannot"):
        upward_imports(tmp_path, "low/mod.rs", line)


@pytest.mark.parametrize(
    ("outer", "inner", "cycle"),
    [
        ("use deep::Part;", "use super::Whole;", ["low", "low::deep"]),
        ("pub use self::deep::Part;", "fn f(_: crate::low::Whole) {}", ["low", "low::deep"]),
        ("", "use super::Whole;", []),
        ("use deep::Part;", "pub(in crate::low) struct Part;", []),
        ("use deep::Part;", "use crate::low::deep::Part;", []),
    ],
)
def test_a_cycle_inside_a_module_is_found(tmp_path: Path, outer: str, inner: str, cycle: list[str]) -> None:
    (tmp_path / "low").mkdir()
    for name, text in {"lib.rs": "mod low;", "low/mod.rs": f"mod deep; {outer}", "low/deep.rs": inner}.items():
        (tmp_path / name).write_text(text)
    assert in_cycles(Library.read(tmp_path).imports_within("low")) == cycle

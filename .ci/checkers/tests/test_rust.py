"""Changes of a Rust crate that break programs, and those that do not."""

import subprocess

import pytest
from changes import Sample, python

SAMPLE = Sample(
    python("list_rust.py"),
    {
        "client/src/lib.rs": """
mod call;
mod admin;
pub mod limits { pub const TRIES: u32 = 3; }
#[doc(hidden)]
pub mod hidden { pub fn secret() {} }
pub use call::{Client, Mode, Stats as Counts, Id};
pub use weir_proto::v1 as wire;
""",
        "client/src/call/mod.rs": """
#[derive(Clone, Debug)]
pub struct Client { inner: u8 }
pub enum Mode { Open, Local { share: u32 } }
#[non_exhaustive]
pub struct Stats { pub asks: u64 }
pub struct Id(pub u64);
impl std::fmt::Display for Mode {}
""",
        "client/src/admin.rs": """
use crate::Client;
trait Rpc {}
impl Rpc for Client {}
impl Client {
    /// Documented.
    pub async fn status(&self, local: bool) {}
    pub(crate) fn helper(&self) {}
}
""",
        "client/reqwest/src/lib.rs": "pub fn weir_error() {}",
    },
)


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ("Client, Mode,", "Client,", "weir_client::Mode"),
        (" as Counts", "", "weir_client::Counts"),
        ("pub use weir_proto", "use weir_proto", "weir_client::wire"),
        ("pub const", "pub(crate) const", "limits::TRIES"),
        ("pub async fn", "async fn", "Client::status"),
        ("/// Documented.", "#[doc(hidden)]\n/// Documented.", "Client::status"),
        (", local: bool", "", "has 2 parameters"),
        ("pub asks", "asks", "Counts::asks"),
        ("(pub u64)", "(u64)", "Id::0"),
        ("Open, ", "", "Mode::Open"),
        ("Open, ", "Open, Closed, ", "requires Closed"),
        ("share: u32", "share: u32, floor: u32", "requires floor"),
        ("pub enum", "#[non_exhaustive]\npub enum", "an exhaustive use of weir_client::Mode"),
        ("Clone, ", "", "implements Clone"),
        ("impl std::fmt::Display for Mode {}", "", "implements Display"),
        ("weir_error", "error_of", "weir_reqwest::weir_error"),
    ],
)
def test_a_break_is_named(old: str, new: str, named: str) -> None:
    assert named in SAMPLE.breaks({old: new})


def test_additions_and_private_changes_pass() -> None:
    changes = {
        "pub asks: u64": "pub asks: u64, pub retries: u64",
        "inner: u8": "shared: u8, more: u8",
        "pub(crate) fn helper": "pub fn quota",
        "Stats": "Counters",
        "secret": "other",
        "Rpc": "Request",
        "std::fmt::Display": "Display",
    }
    assert SAMPLE.breaks(changes) == ""


@pytest.mark.parametrize("new", ["pub use admin::*;", "pub fn ("])
def test_source_that_cannot_be_listed_is_refused(new: str) -> None:
    with pytest.raises(subprocess.CalledProcessError):
        SAMPLE.breaks({"mod admin;": f"mod admin;\n{new}"})

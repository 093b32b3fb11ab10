//! Who runs under which load.

use crate::load::{TENANTS, Work};
use crate::tools::{self, ROOT};
use crate::valkey::{Durability, Script};
use crate::weir::Path;
use clap::ValueEnum;
use std::fmt;
use weir_kit::Program;

/// Ordered so that cases which are compared run one after another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Case {
    pub(super) busy: bool,
    pub(super) client: Language,
    pub(super) work: Work,
    pub(super) tenants: u32,
    pub(super) outstanding: u32,
    pub(super) system: System,
    /// Mutual TLS on all connections. Only Weir has it.
    pub(super) tls: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum System {
    Weir(Path),
    ThrottleCrab,
    Valkey(Durability, Script),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Language {
    Rust,
    Python,
}

impl Case {
    /// Why it cannot run, if that is so.
    pub(super) fn obstacle(&self) -> Option<&'static str> {
        let is_http = match self.system {
            System::Weir(path) => path.http_node().is_some(),
            System::ThrottleCrab => true,
            System::Valkey(..) => false,
        };
        if is_http && (self.tls || self.client != Language::Rust) {
            return Some("callers over HTTP exist only in Rust and without TLS");
        }
        let releases = self.system == System::ThrottleCrab && self.work != Work::Admit;
        releases.then_some("ThrottleCrab has no release")
    }
}

impl System {
    /// The usual case with so many calls in flight.
    pub(super) fn at(self, outstanding: u32) -> Case {
        Case {
            busy: false,
            client: Language::Rust,
            work: Work::Admit,
            tenants: TENANTS,
            outstanding,
            system: self,
            tls: false,
        }
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            System::Weir(path) => write!(f, "Weir {}", name(path)),
            System::ThrottleCrab => write!(f, "ThrottleCrab http"),
            System::Valkey(durability, script) => {
                write!(f, "Valkey {} ({})", name(script), name(durability))
            }
        }
    }
}

impl Language {
    pub(super) fn program(self) -> anyhow::Result<Program> {
        match self {
            Language::Rust => tools::own("load"),
            Language::Python => {
                Ok(tools::python()?.arg(format!("{ROOT}/client/python/benches/race_load.py")))
            }
        }
    }
}

/// As on the command line.
pub(super) fn name(value: &impl ValueEnum) -> String {
    value
        .to_possible_value()
        .map(|it| it.get_name().to_owned())
        .unwrap_or_default()
}

//! How a run ended.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The kind of a violation, gravest first. Its number is the runner's exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// Something happened that never may.
    Safety = 1,
    /// Something did not happen in time after the faults had ended.
    Liveness = 2,
    /// A panic, an endless loop, or a node that ended without a cause.
    Crash = 3,
    /// A wanted fault never took hold, so the run shows less than it claims.
    FaultMissed = 4,
}

/// One reason why a run failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// Its kind.
    pub verdict: Verdict,
    /// The check that found it.
    pub check: String,
    /// What the check saw.
    pub detail: String,
}

impl Violation {
    /// A [`Verdict::Crash`].
    pub fn crash(detail: String) -> Violation {
        Violation {
            verdict: Verdict::Crash,
            check: "no-crash".into(),
            detail,
        }
    }

    pub(super) fn missed(what: impl std::fmt::Display) -> Violation {
        Violation {
            verdict: Verdict::FaultMissed,
            check: "took-hold".into(),
            detail: format!("{what} never took hold"),
        }
    }
}

impl From<crate::judge::Finding> for Violation {
    fn from(finding: crate::judge::Finding) -> Violation {
        let verdict = if finding.check.is_liveness() {
            Verdict::Liveness
        } else {
            Verdict::Safety
        };
        Violation {
            verdict,
            check: finding.check.name().into(),
            detail: finding.detail,
        }
    }
}

/// The result of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Empty if the run passed.
    pub violations: Vec<Violation>,
    /// What a scenario broke on purpose.
    pub expected: Vec<Violation>,
    /// How often each wanted fault took hold.
    pub faults: BTreeMap<String, u64>,
    /// How often other things of note happened, such as a torn write or a double release.
    pub events: BTreeMap<String, u64>,
    /// A hash of every byte on every disk, every applied entry, all that callers saw, and the timeline.
    pub fingerprint: u64,
}

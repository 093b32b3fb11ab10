//! The sum of many runs, for people and as JSON.

use crate::case::Case;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use weir_chaos::world::{Report, Verdict, Violation};

/// Violations that are listed; all are counted. More would tell of the same bug.
const FAILURES_MAX: usize = 100;

/// What a command found. Its fields are the keys of `--json`.
#[derive(Default, Serialize)]
pub(crate) struct Summary {
    /// Runs.
    pub(crate) seeds: u64,
    /// Failed checks, each counted once a run.
    violations: u64,
    /// How often each fault took hold.
    faults: BTreeMap<String, u64>,
    /// The checks that caught each planted bug; `None` if it survived.
    pub(crate) mutants: BTreeMap<String, Option<String>>,
    /// How often other things of note happened.
    events: BTreeMap<String, u64>,
    failures: Vec<Failure>,
    #[serde(skip)]
    verdicts: BTreeSet<Verdict>,
    /// Runs in all, if that is known.
    #[serde(skip)]
    expected: Option<usize>,
}

#[derive(Serialize)]
struct Failure {
    seed: u64,
    #[serde(flatten)]
    violation: Violation,
    replay: String,
}

impl Summary {
    pub(crate) fn expecting(cases: &impl Iterator) -> Summary {
        Summary {
            expected: cases.size_hint().1,
            ..Summary::default()
        }
    }

    /// Adds a run, and prints a line of progress.
    pub(crate) fn add(&mut self, case: &Case, report: Report) {
        self.seeds += 1;
        self.count(&report);
        let mut checks = BTreeSet::new();
        for violation in report.violations {
            if checks.insert(violation.check.clone()) {
                self.fail(case, violation);
            }
        }
        let outcome = if checks.is_empty() {
            "ok".to_owned()
        } else {
            format!("FAILED {}", Vec::from_iter(checks).join(", "))
        };
        let of = self
            .expected
            .map(|all| format!("/{all}"))
            .unwrap_or_default();
        tell!(
            "[{}{of}] seed {case}: {outcome} ({:016x})",
            self.seeds,
            report.fingerprint
        );
        for Violation { check, detail, .. } in report.expected {
            tell!("  broke {check}, as it should: {detail}");
        }
    }

    /// Adds the faults and events of a run.
    pub(crate) fn count(&mut self, report: &Report) {
        for (sums, counts) in [
            (&mut self.faults, &report.faults),
            (&mut self.events, &report.events),
        ] {
            for (name, count) in counts {
                *sums.entry(name.clone()).or_default() += count;
            }
        }
    }

    pub(crate) fn fail(&mut self, case: &Case, violation: Violation) {
        self.violations += 1;
        self.verdicts.insert(violation.verdict);
        self.failures.push(Failure {
            seed: case.seed,
            violation,
            replay: case.command(),
        });
        self.failures
            .sort_by_key(|it| (it.violation.verdict, it.seed));
        self.failures.truncate(FAILURES_MAX);
    }

    /// That of the gravest violation.
    pub(crate) fn exit_code(&self) -> u8 {
        self.verdicts.first().map_or(0, |verdict| *verdict as u8)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.mutants.is_empty() {
            for (title, unit, counts) in [
                ("EVENT", "COUNT", &self.events),
                ("FAULT", "TOOK HOLD", &self.faults),
            ] {
                writeln!(f, "\n{title:<30}{unit:>10}")?;
                counts
                    .iter()
                    .try_for_each(|(name, count)| writeln!(f, "{name:<30}{count:>10}"))?;
            }
        } else {
            writeln!(f, "\n{:<26}CAUGHT BY", "PLANTED BUG")?;
            for (bug, checks) in &self.mutants {
                writeln!(f, "{bug:<26}{}", checks.as_deref().unwrap_or("NOTHING"))?;
            }
        }
        for Failure {
            seed,
            violation,
            replay,
        } in &self.failures
        {
            writeln!(
                f,
                "\nseed {seed} fails {}: {}\n  {replay}",
                violation.check, violation.detail
            )?;
        }
        write!(f, "\nruns: {}, violations: {}", self.seeds, self.violations)
    }
}

//! What Weir aims for. Targets compare cases of one run, since absolute figures say more about the machine.
//!
//! The targets for a cap that binds and for instructions are with their commands.

use super::case::{Case, Language, System, name};
use super::row::Row;
use crate::load::{TENANTS, Work};
use crate::report::Bound::{AtLeast, AtMost};
use crate::report::Verdict;
use crate::valkey::{Durability, Script};
use crate::weir::Path;
use std::collections::{BTreeMap, BTreeSet};

const PREPAID: System = System::Weir(Path::Prepaid);
const SESSION: System = System::Weir(Path::Session);
pub(super) const IN_MEMORY: System = System::Valkey(Durability::None, Script::O1);
const ON_TWO_DISKS: System = System::Valkey(Durability::Waitaof, Script::O1);

/// Two systems, the callers' language and work, calls outstanding, tenants, and the least ratio of their operations per second.
type Ratio = ([System; 2], Language, Work, u32, u32, f64);

#[rustfmt::skip]
const RATIOS: [Ratio; 8] = [
    ([PREPAID, IN_MEMORY],    Language::Rust,   Work::Admit,         64, TENANTS, 30.0),
    ([PREPAID, IN_MEMORY],    Language::Rust,   Work::Admit,         64,     100, 15.0),
    // Too quiet to be prepaid. Both release every call.
    ([PREPAID, SESSION],      Language::Rust,   Work::AdmitRelease,  64,  10_000, 0.95),
    ([PREPAID, IN_MEMORY],    Language::Python, Work::Admit,         64, TENANTS, 10.0),
    ([SESSION, IN_MEMORY],    Language::Rust,   Work::Admit,         64, TENANTS,  1.3),
    ([SESSION, IN_MEMORY],    Language::Rust,   Work::Admit,        256, TENANTS,  2.0),
    ([SESSION, ON_TWO_DISKS], Language::Rust,   Work::Admit,         64, TENANTS,  3.0),
    ([SESSION, ON_TWO_DISKS], Language::Rust,   Work::Admit,        256, TENANTS,  3.5),
];
/// From building a prepaid call until its guard is there.
const PREPAID_P50_US_MAX: f64 = 1.0;

fn ratios() -> impl Iterator<Item = ([Case; 2], f64)> {
    let cases = |(systems, client, work, outstanding, tenants, least): Ratio| {
        let case = |system: System| Case {
            client,
            work,
            tenants,
            ..system.at(outstanding)
        };
        (systems.map(case), least)
    };
    RATIOS.into_iter().map(cases)
}

/// The cases that judge every target.
pub(crate) fn cases() -> BTreeSet<Case> {
    ratios().flat_map(|(pair, _)| pair).collect()
}

/// Judges the targets whose cases were run.
pub(super) fn judge(rows: &BTreeMap<Case, Row>) -> Vec<Verdict> {
    let ratio = |([a, b], least): ([Case; 2], f64)| {
        let ratio = rows.get(&a)?.ops_s / rows.get(&b)?.ops_s;
        let what = format!(
            "{} / {}, {}, {} outstanding, {} tenants",
            a.system,
            b.system,
            name(&a.client),
            a.outstanding,
            a.tenants
        );
        Some(Verdict::new(what, ratio, AtLeast(least)))
    };
    let latency = rows.get(&PREPAID.at(64)).map(|row| {
        let what = "p50 of a prepaid admission, us";
        Verdict::new(what, row.p50_us, AtMost(PREPAID_P50_US_MAX))
    });
    ratios().filter_map(ratio).chain(latency).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(rates: impl IntoIterator<Item = (Case, f64)>) -> Vec<String> {
        let mut rows = BTreeMap::<_, Row>::new();
        for (case, ops_s) in rates {
            rows.entry(case).or_default().ops_s = ops_s;
        }
        judge(&rows).iter().map(Verdict::row).collect()
    }

    #[test]
    fn only_what_was_run_is_judged() {
        assert_eq!(
            judged([
                (SESSION.at(64), 40.0),
                (IN_MEMORY.at(64), 20.0),
                (ON_TWO_DISKS.at(64), 16.0),
                (SESSION.at(256), 80.0),
            ]),
            [
                "| Weir session / Valkey o1 (none), rust, 64 outstanding, 6 tenants | at least 1.30 | 2.00 | met |",
                "| Weir session / Valkey o1 (waitaof), rust, 64 outstanding, 6 tenants | at least 3.00 | 2.50 | missed |",
            ]
        );
    }

    #[test]
    fn the_cases_cover_every_target() {
        let all = judged(cases().into_iter().map(|case| (case, 1.0)));
        assert_eq!(all.len(), RATIOS.len() + 1);
    }
}

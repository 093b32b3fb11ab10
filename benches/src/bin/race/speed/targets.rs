//! What Weir aims for. Targets compare cases of one run, since absolute figures say more about the machine.

use super::case::{Case, System};
use super::row::Row;
use crate::load::TENANTS;
use crate::report::Bound::{AtLeast, AtMost};
use crate::report::Verdict;
use crate::valkey::{Durability, Script};
use crate::weir::Path;
use std::collections::{BTreeMap, BTreeSet};

const SESSION: System = System::Weir(Path::Session);
const SESSIONS: System = System::Weir(Path::Sessions);
const UNARY: System = System::Weir(Path::Unary);
const HTTP: System = System::Weir(Path::Http);
const HTTP_FOLLOWER: System = System::Weir(Path::HttpFollower);
const LITERAL: System = System::Valkey(Durability::None, Script::Literal);
const O1: System = System::Valkey(Durability::None, Script::O1);
const AOF: System = System::Valkey(Durability::AofAlways, Script::Literal);
const WAITAOF: System = System::Valkey(Durability::Waitaof, Script::Literal);

/// Two systems, calls outstanding, tenants, and the least ratio of their operations per second.
const RATIOS: [([System; 2], u32, u32, f64); 12] = [
    ([SESSION, LITERAL], 64, TENANTS, 2.7),
    ([SESSION, O1], 64, TENANTS, 1.5),
    ([SESSION, LITERAL], 256, TENANTS, 6.0),
    ([SESSION, O1], 256, TENANTS, 3.5),
    ([SESSIONS, UNARY], 64, TENANTS, 1.0),
    ([UNARY, LITERAL], 64, TENANTS, 1.2),
    ([UNARY, O1], 64, TENANTS, 0.7),
    ([HTTP, UNARY], 64, TENANTS, 1.0),
    ([HTTP_FOLLOWER, UNARY], 64, TENANTS, 0.7),
    ([SESSION, AOF], 64, TENANTS, 4.0),
    ([SESSION, WAITAOF], 64, TENANTS, 7.5),
    ([SESSION, LITERAL], 64, 1_000, 80.0),
];
/// The part of each ratio that should remain on a busy machine.
const KEPT_WHEN_BUSY: f64 = 2.0 / 3.0;
/// What a lone call may take beyond one sync and one round trip.
const OVERHEAD_US: f64 = 350.0;
/// The leader's CPU time per operation on a session with TLS, as a multiple of that without.
const TLS_CPU_MAX: f64 = 1.1;

fn ratios() -> impl Iterator<Item = ([Case; 2], f64)> {
    RATIOS
        .into_iter()
        .map(|(systems, outstanding, tenants, least)| {
            (
                systems.map(|system| Case {
                    tenants,
                    ..system.at(outstanding)
                }),
                least,
            )
        })
}

fn busy(case: Case) -> Case {
    Case { busy: true, ..case }
}

fn with_tls(case: Case) -> Case {
    Case { tls: true, ..case }
}

/// The cases that judge every target.
pub(crate) fn cases() -> BTreeSet<Case> {
    let compared = ratios().flat_map(|(pair, _)| pair);
    compared
        .flat_map(|case| [case, busy(case)])
        .chain([SESSION.at(1), with_tls(SESSION.at(64))])
        .collect()
}

/// Judges the targets whose cases were run. `baseline_us` is one sync and one round trip.
pub(super) fn judge(rows: &BTreeMap<Case, Row>, baseline_us: f64) -> Vec<Verdict> {
    let ratio = |[a, b]: [Case; 2], figure: fn(&Row) -> f64| {
        Some(figure(rows.get(&a)?) / figure(rows.get(&b)?))
    };
    let mut verdicts = Vec::new();
    for (pair @ [a, b], least) in ratios() {
        let Some(idle) = ratio(pair, |row| row.ops_s) else {
            continue;
        };
        let what = format!(
            "{} / {}, {} outstanding, {} tenants",
            a.system, b.system, a.outstanding, a.tenants
        );
        verdicts.push(Verdict::new(what, idle, AtLeast(least)));
        if let Some(busy) = ratio(pair.map(busy), |row| row.ops_s) {
            verdicts.push(Verdict::new(
                "... the part of it left on a busy machine",
                busy / idle,
                AtLeast(KEPT_WHEN_BUSY),
            ));
        }
    }
    if let Some(tail) = ratio([SESSIONS.at(64), UNARY.at(64)], |row| row.p99_us) {
        verdicts.push(Verdict::new(
            format!("p99 of {SESSIONS} / {UNARY}, 64 outstanding"),
            tail,
            AtMost(1.5),
        ));
    }
    let leader_cpu_us = |row: &Row| row.leader_cpu_us.unwrap_or(f64::NAN);
    if let Some(cost) = ratio([with_tls(SESSION.at(64)), SESSION.at(64)], leader_cpu_us) {
        let what = format!("leader's CPU time with / without TLS, {SESSION}, 64 outstanding");
        verdicts.push(Verdict::new(what, cost, AtMost(TLS_CPU_MAX)));
    }
    if let Some(lone) = rows.get(&SESSION.at(1)) {
        let what = format!("p50 of a lone call, ms (fdatasync + round trip + {OVERHEAD_US} us)");
        verdicts.push(Verdict::new(
            what,
            lone.p50_us / 1e3,
            AtMost((baseline_us + OVERHEAD_US) / 1e3),
        ));
    }
    verdicts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(rates: impl IntoIterator<Item = (Case, f64)>) -> Vec<String> {
        let mut rows = BTreeMap::<_, Row>::new();
        for (case, ops_s) in rates {
            rows.entry(case).or_default().ops_s = ops_s;
        }
        judge(&rows, 0.0).iter().map(Verdict::row).collect()
    }

    #[test]
    fn only_what_was_run_is_judged() {
        let (weir, valkey) = (SESSION.at(64), O1.at(64));
        assert_eq!(
            judged([
                (weir, 40.0),
                (valkey, 20.0),
                (busy(weir), 10.0),
                (busy(valkey), 10.0)
            ]),
            [
                "| Weir session / Valkey o1 (none), 64 outstanding, 6 tenants | at least 1.50 | 2.00 | met |",
                "| ... the part of it left on a busy machine | at least 0.67 | 0.50 | missed |",
            ]
        );
    }

    #[test]
    fn the_cases_cover_every_target() {
        let all = judged(cases().into_iter().map(|case| (case, 1.0)));
        assert_eq!(all.len(), 2 * RATIOS.len() + 3);
    }
}

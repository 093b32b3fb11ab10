//! What must hold however slow the nodes are.
//!
//! Whether a quorum lives follows from the faults that were injected. What the nodes say of it is under test.

use super::{Check, Findings, Run};
use crate::workload::crowd::{CAP, HTTP_SHED};
use crate::workload::record::micros;
use std::ops::Range;
use std::time::Duration;
use weir_kit::history::Basis;
use weir_kit::stats::worst_window;

const SECOND_US: u64 = 1_000_000;
/// The part of its cap that a crowd must get at least, in percent. A cluster that has collapsed grants next to nothing.
const CAP_USED_MIN: u64 = 10;

pub(super) fn check(run: &Run<'_>, found: &mut Findings) {
    gated_with_quorum(run, found);
    if let Some(during) = &run.setting.crowd {
        crowd(run, during, found);
    }
}

fn gated_with_quorum(run: &Run<'_>, found: &mut Findings) {
    // Raw callers send without asking, to have something to report.
    let of_workers = (run.record.history.arrivals())
        .filter(|(call, _)| call.mode.is_some() || call.target == run.targets.http)
        .filter(|(_, sent)| sent.basis == Basis::Ungated)
        .map(|(_, sent)| sent.sent_us);
    let of_crowd = run.record.crowd.iter().filter(|it| it.is_ungated);
    let mut sent_us = Vec::from_iter(of_workers.chain(of_crowd.map(|it| it.sent_us)));
    sent_us.retain(|at_us| *at_us < micros(run.setting.quorum_lives_until));
    if let Some(first_us) = sent_us.iter().min() {
        let calls = sent_us.len();
        let what = format!("{calls} calls went out ungated beside a quorum, from {first_us} us on");
        found.add(Check::GatedWithQuorum, what);
    }
}

fn crowd(run: &Run<'_>, during: &Range<Duration>, found: &mut Findings) {
    let granted = || run.record.crowd.iter().filter(|it| !it.is_ungated);
    let fullest = worst_window(granted().map(|it| (it.at_us, 1)), SECOND_US).units;
    if fullest > CAP {
        let what = format!("{fullest} calls of the crowd arrived in a second, of {CAP} allowed");
        found.add(Check::CapByArrivals, what);
    }
    if !run.record.counts().contains_key(HTTP_SHED) {
        found.add(Check::CrowdShed, "no HTTP caller was shed".into());
    }
    // In the first half, the backlog is still growing.
    let late_us = micros((during.start + during.end) / 2)..micros(during.end);
    let calls = granted().filter(|it| late_us.contains(&it.sent_us)).count() as u64;
    let allowed = CAP * (late_us.end - late_us.start) / SECOND_US;
    if calls * 100 < allowed * CAP_USED_MIN {
        let what = format!("the crowd got {calls} of {allowed} calls during {late_us:?} us");
        found.add(Check::CrowdShed, what);
    }
}

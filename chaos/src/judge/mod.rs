//! Decides from what was recorded whether a run kept its promises.
//!
//! The judge never applies the admission rules. It adds up what it is given with arithmetic of its own, and replays
//! logs through the naive model, so an error would have to be made twice to stay undetected.
//!
//! With real processes, all that is known is what callers and provider saw. [`judge`] checks on that history that no
//! window exceeds a cap, that no attempt is sent twice and no grant is used twice, and that every call is served.
//! [`audit`] compares what was sent with what the cluster has counted.
//!
//! A simulation also has the [`Logs`]: every entry that any replica applied, with its outcomes. They settle the fate of
//! each request, so that no search among possible orders is needed. [`simulated`] goes through these steps:
//!
//! 1. `replicas` checks that all replicas applied the same entries with the same outcomes, and that the model agrees.
//! 2. `register` lists the charges of each target from that one log: to whom, at what price, and how each ended. After
//!    every entry it compares them with the use and the ledger that the replica shows.
//! 3. `answers` finds each request of a caller in the log. One that was answered must be there with that answer, and one
//!    that was refused must not. `http` does the same for the HTTP API.
//! 4. `time` checks that the log's order fits the order in which callers saw things, and that cluster time keeps pace.
//! 5. `caps` checks every window, both as the calls arrived and as they could have arrived under their grants.
//! 6. `windows` does the same for fixed windows, by the true wall time, and checks the calendars of the leaders.
//! 7. `sends` checks that each call left under a grant and in time, or as the outage mode of its client allows.
//! 8. `responses` checks that the log has the verdicts and the use that the providers meant.
//! 9. `prepaid` checks caps, windows and the ledger for the calls that the cluster knows only as sums.
//! 10. `overload` checks that slowness lets no call through, and that nodes shed what they cannot decide.
//! 11. `liveness` checks that, after the faults, calls are admitted again and tenants get their shares.
//!
//! [`billed`] judges the callers of [`billing`] by their provider's invoice, in `bills`. [`sold`] judges the
//! customers of [`crate::credit`] by their service's own books, in `credit`. [`routed`] judges the calls of
//! [`crate::routing`] by the count and the invoice of their upstreams, in `routing`.
//!
//! Each promise is a [`Check`], and a broken one a [`Finding`]. A judge that finds nothing may be blind, so
//! `tests/it/judge_simulated` falsifies the record of a good run in one way after another, and expects the finding.

mod answers;
mod bills;
mod caps;
mod check;
mod credit;
mod http;
mod liveness;
pub mod logs;
mod overload;
mod prepaid;
mod promises;
mod register;
mod replicas;
mod responses;
mod routing;
mod sends;
mod time;
mod windows;

use crate::billing::{self, Bills};
use crate::credit::Sales;
use crate::routing::Traffic;
use crate::workload::targets::Targets;
use crate::workload::{Record, Setting};
use check::Findings;
pub use check::{Check, Finding};
pub use logs::Logs;
pub use promises::{Cap, Promises, Violation, audit, judge};

/// All that is known of a simulated run.
struct Run<'a> {
    setting: &'a Setting,
    targets: Targets,
    record: &'a Record,
    shards: &'a logs::Shards,
}

/// True if a target has a judge of its own, so that neither the register nor the model follows it.
fn is_judged_apart(target: &str) -> bool {
    [
        billing::TARGET,
        crate::credit::TARGET,
        crate::routing::TARGET,
    ]
    .contains(&target)
}

/// The promises that a finished simulation broke: the first few findings of each check, in the order of [`Check`].
pub fn simulated(setting: &Setting, record: &Record, logs: &Logs) -> Vec<Finding> {
    let shards = logs.shards();
    let run = Run {
        setting,
        targets: Targets::new(setting),
        record,
        shards: &shards,
    };
    let mut found = Findings::default();
    replicas::check(&shards, &mut found);
    replicas::check_model(&run, &mut found);
    let registers = register::keep(&run, &mut found);
    let placed = answers::check(&run, &registers, &mut found);
    http::check(&run, &mut found);
    time::check(&run, &placed, &mut found);
    caps::check(&run, &registers, &mut found);
    windows::check(&run, &registers, &mut found);
    sends::check(&run, &registers, &mut found);
    responses::check(&run, &registers, &mut found);
    prepaid::check(&run, &mut found);
    overload::check(&run, &mut found);
    liveness::check(&run, &registers, &mut found);
    found.into_vec()
}

/// The promises about bills that a finished simulation broke, in the same form.
pub fn billed(setting: &billing::Setting, bills: &Bills, logs: &Logs) -> Vec<Finding> {
    let (shards, mut found) = (logs.shards(), Findings::default());
    replicas::check(&shards, &mut found);
    bills::check(setting, bills, &shards, &mut found);
    found.into_vec()
}

/// The promises about credit and notices that a finished simulation broke, in the same form.
pub fn sold(setting: crate::credit::Setting, sales: &Sales) -> Vec<Finding> {
    let mut found = Findings::default();
    credit::check(setting, sales, &mut found);
    found.into_vec()
}

/// The promises about routed calls that a finished simulation broke, in the same form.
pub fn routed(traffic: &Traffic) -> Vec<Finding> {
    let mut found = Findings::default();
    routing::check(traffic, &mut found);
    found.into_vec()
}

//! Decides from what was recorded whether a run kept its promises.
//!
//! The judge never applies the admission rules. It adds up what it is given with arithmetic of its own, and replays
//! logs through the naive model, so an error would have to be made twice to stay undetected.
//!
//! [`judge`] and [`audit`] need only what callers saw, as with real processes. [`simulated`] also has what every
//! replica applied, which settles the fate of each request without a search. [`Check`] lists what it looks for.

mod answers;
mod caps;
mod check;
mod ledger;
mod liveness;
pub mod logs;
mod promises;
mod replicas;
mod sends;
mod time;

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
    replicas::check(&run, &mut found);
    let ledgers = ledger::keep(&run, &mut found);
    let placed = answers::check(&run, &ledgers, &mut found);
    time::check(&run, &placed, &mut found);
    caps::check(&run, &ledgers, &mut found);
    sends::check(&run, &ledgers, &mut found);
    liveness::check(&run, &ledgers, &mut found);
    found.into_vec()
}

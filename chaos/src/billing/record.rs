//! The provider's invoice, and who has learned what of each call. Money is in pico-USD, and times are microseconds of
//! simulated time.

use super::{Ending, Route};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use weir_admission::EstimateCause;

/// The callers' and the provider's side of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Bills {
    /// By name.
    pub tenants: BTreeMap<String, Tenant>,
    /// The clients of the library that lived to the end, and gave up no release, cancel or report.
    pub reliable_clients: BTreeSet<u64>,
    /// Each time that a node's process has ended.
    pub exits: Vec<NodeExit>,
    /// What the nodes said in the end; `None` if they did not answer.
    pub spend: Option<Spend>,
}

/// One tenant, with one call or a burst of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Tenant {
    /// Its calls, which all have the same bounds.
    pub calls: Vec<BilledCall>,
    /// In a burst, who takes prepaid grants and has to give back the rest.
    pub prepayer: Option<Keeper>,
}

/// One call.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BilledCall {
    /// How it started.
    pub route: Route,
    /// How it ended.
    pub ending: Ending,
    /// What the provider bills.
    pub invoice: u64,
    /// What must be booked if the cluster learns of its end.
    pub due: Due,
    /// The prices of its lower and its upper bounds.
    pub bounds: RangeInclusive<u64>,
    /// Who had to tell the cluster that the call exists.
    pub start: Keeper,
    /// Who had to tell it of the call's end; `None` if nobody did.
    pub end: Option<Keeper>,
}

/// What the table of endings says of a call.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Due {
    /// Its invoice, as settled.
    Invoice,
    /// An estimate within this range, with this cause if only one applies.
    Estimate(Option<EstimateCause>, RangeInclusive<u64>),
    /// No money, and so many requests of a quota.
    Nothing(RangeInclusive<u64>),
}

/// Who has taken on a fact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Keeper {
    /// The cluster has acknowledged it.
    Cluster,
    /// This client of the library, which tells the cluster in the background.
    Client(u64),
    /// A node, likewise.
    Node {
        /// Its index among the endpoints.
        node: usize,
        /// When it said so.
        since_us: u64,
    },
    /// Nobody has acknowledged it, but it may have arrived.
    Unsure,
}

/// The end of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NodeExit {
    /// The node's index among the endpoints; `None` if faults may have made any endpoint lead to it.
    pub node: Option<usize>,
    /// When it ended.
    pub at_us: u64,
    /// What became of the reports that it had not sent.
    pub lost: Lost,
}

/// The unsent reports that a node may lose when it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lost {
    /// None, since it stopped gracefully.
    Nothing,
    /// Those that it had not written yet.
    Latest,
    /// All, since its disk may have failed, stalled or been replaced.
    All,
}

/// The sums of all nodes' spend, over all targets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Spend {
    /// From the request to its answer.
    pub read_us: RangeInclusive<u64>,
    /// The money in its rows, in micro-USD.
    pub micro_usd: u64,
    /// The calls in its rows.
    pub calls: u64,
    /// The money that it says it lacks.
    pub missing_micro_usd: i64,
    /// The calls that it says it lacks.
    pub missing_calls: u64,
    /// The money in the row of the billed callers' target alone.
    pub own_micro_usd: i64,
    /// The calls in that row.
    pub own_calls: u64,
}

impl Bills {
    /// Every call.
    pub fn calls(&self) -> impl Iterator<Item = &BilledCall> {
        self.tenants.values().flat_map(|it| &it.calls)
    }

    /// How often each route and each ending came about, and whether the spend had a gap.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::<String, u64>::new();
        let has_gap = self.spend.as_ref().is_some_and(|it| it.missing_calls > 0);
        let events = (self.calls()).flat_map(|it| [it.route.event(), it.ending.event()]);
        for event in events.chain(has_gap.then(|| "spend-with-gap".to_owned())) {
            *counts.entry(event).or_default() += 1;
        }
        counts
    }

    /// The endings that a route can have, and that none of its calls had.
    pub fn undrawn(&self) -> Vec<(Route, Ending)> {
        let drawn = BTreeSet::from_iter(self.calls().map(|it| (it.route, it.ending)));
        let of_route = |route: Route| route.endings().into_iter().map(move |it| (route, it));
        let all = Route::ALL.into_iter().flat_map(of_route);
        all.filter(|it| !drawn.contains(it)).collect()
    }
}

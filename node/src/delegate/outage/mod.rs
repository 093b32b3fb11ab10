//! What a node does for its callers while a shard does not answer.
//!
//! It does what a client would. An ask without an answer begins a silence, which any answer or evidence of a quorum ends
//! ([`watch`]). Meanwhile asks are repeated within a [`budget`]. Once the evidence is old, requests wait behind one probe. If that
//! fails too, and the shard stays silent for `http.ungated_after_ms`, that is an outage, and the mode decides at once, without
//! asking ([`mode`]). In no mode does a call go out while a limit of our own is known to be spent for it; the clients' own code
//! keeps track of that. A routed call gets its upstream by a [`draw`]. When the shard is back, asks [`resume`] gradually, and the calls that were let through are charged
//! ([`reports`]).

mod budget;
mod draw;
mod mode;
mod reports;
mod resume;
mod watch;

pub(crate) use self::reports::carry_over_reports;
pub(super) use self::watch::{Condition, Watch};

use self::draw::LastKnown;
use self::reports::{Backlog, Journal};
use super::{Delegate, lock};
use crate::error::internal;
use crate::limits::BRANCH_TARGETS_MAX;
use crate::shards::Shards;
use crate::telemetry::metrics::DelegateMetrics;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::time::Instant;
use weir_admission::{Principal, ShardId, TargetName};
use weir_client::spent::{Shown, Spent, Subject, at_upstream};
use weir_config::{Config, HttpConfig};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1::{self, admit_response::Decision};

/// What a node knows for the outages of all shards.
pub(super) struct Outages {
    shards: Vec<Arc<Watch>>,
    /// A watch for each target, if this node is a branch: it then decides some targets of a shard without the leader
    /// and others not.
    targets: Mutex<BTreeMap<TargetName, Arc<Watch>>>,
    spent: Mutex<Spent>,
    last_known: LastKnown,
    backlog: Mutex<Backlog>,
    journal: tokio::sync::Mutex<Journal>,
}

impl Delegate {
    /// The watch on whoever decides a target: its shard, or on a branch the target itself.
    pub(super) fn watch_of(&self, target: &TargetName) -> Result<Arc<Watch>, WireError> {
        let shard = self.shards.shard_of(target);
        if self.handler.branches().region().is_some() {
            let mut targets = lock(&self.outages.targets);
            if targets.len() >= BRANCH_TARGETS_MAX && !targets.contains_key(target) {
                // Requests, probes and reports hold on to theirs.
                targets.retain(|_, watch| Arc::strong_count(watch) > 1);
            }
            if targets.len() < BRANCH_TARGETS_MAX || targets.contains_key(target) {
                let watch = targets.entry(target.clone());
                let new = || watch_on(shard, &self.shards, &self.config);
                return Ok(watch.or_insert_with(new).clone());
            }
        }
        let position = usize::try_from(shard.0).ok();
        let watch = position.and_then(|it| self.outages.shards.get(it));
        watch.cloned().ok_or_else(|| internal("no such shard"))
    }
}

impl Outages {
    pub(super) fn new(shards: &Shards, config: &Config, metrics: &DelegateMetrics) -> Outages {
        let all = (0..shards.identity().shards).map(ShardId);
        Outages {
            shards: all.map(|it| watch_on(it, shards, &config.http)).collect(),
            targets: Mutex::default(),
            spent: Mutex::default(),
            last_known: LastKnown::default(),
            backlog: Backlog::new(metrics.unreported.clone()).into(),
            journal: Journal::new(shards.groups().host(), &config.data_dir).into(),
        }
    }

    /// Remembers what the decision on an ask says about limits of our own. `holder` is its principal if that is confined. For
    /// a routed call, `counted_by` tells the upstreams where the limit with a name may have kept it out.
    pub(super) fn learn(
        &self,
        holder: Option<&Principal>,
        terms: &v1::AdmitRequest,
        decision: &Decision,
        asked_at: Instant,
        counted_by: impl FnOnce(&str) -> Vec<String>,
    ) {
        let shown = match decision {
            Decision::Admitted(_) if lock(&self.spent).is_empty() => return,
            Decision::Admitted(it) => {
                let charged = |name: &str| it.charged.get(name).is_some_and(|units| *units > 0);
                let routed = (!it.upstream.is_empty()).then(|| at_upstream(terms, &it.upstream));
                let call = subject(routed.as_ref().unwrap_or(terms));
                return lock(&self.spent).admitted(call, asked_at, charged);
            }
            Decision::Deferred(it) => Shown::of_deferral(it),
            // A stale rejection is about the ask, and says nothing about the call.
            Decision::Rejected(it) if it.reason() == v1::RejectReason::Stale => return,
            Decision::Rejected(it) => Shown::of_rejection(it),
        };
        let Some(shown) = shown else {
            return lock(&self.spent).answered(subject(terms));
        };
        let learn = |terms: &v1::AdmitRequest| {
            let holder = holder.map(Principal::as_str);
            lock(&self.spent).learn(holder, subject(terms), &shown, Instant::now());
        };
        if terms.upstreams.is_empty() || !shown.is_by_upstream() {
            return learn(terms);
        }
        for upstream in counted_by(shown.limit) {
            learn(&at_upstream(terms, &upstream));
        }
    }
}

fn watch_on(shard: ShardId, shards: &Shards, config: &HttpConfig) -> Arc<Watch> {
    let shards = shards.clone();
    let evidence = Box::new(move || shards.live_at(shard));
    Watch::new(shard, config.ungated_after(), evidence)
}

fn subject(terms: &v1::AdmitRequest) -> Subject<'_> {
    let id = &terms.admission_id;
    Subject { terms, id }
}

/// True if an error says no more than that the shard has not answered.
pub(super) fn is_silence(error: &WireError) -> bool {
    let reasons = [
        Reason::NoQuorum,
        Reason::OutcomeUnknown,
        Reason::DeadlineExceeded,
    ];
    reasons.contains(&error.reason) && error.unconfirmed_name().is_none()
}

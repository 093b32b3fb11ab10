//! Charges the calls that were let through, once their shard answers again.
//!
//! The node that lets a call through keeps its report, with the estimate. A release during the outage replaces that with the real
//! use. If the release reaches another node, both report the call. The rules charge an attempt once, so the first report counts,
//! and a node sends those of released calls first. A release after the outage changes nothing.

use super::Watch;
use crate::access::Caller;
use crate::delegate::seal::Ungated;
use crate::delegate::settle::may_succeed_later;
use crate::delegate::{Delegate, micros};
use crate::limits::{PROBE_EVERY, SETTLE_WITHIN, UNREPORTED_MAX};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use weir_admission::{CallOutcome, ReleaseOutcome, ShardId, TargetName};
use weir_proto::call::{Receipt, Release, UngatedCall};
use weir_proto::error::WireError;
use weir_proto::limits::REPORT_CALLS_MAX;

/// Sorts the calls that can share a report together: by whether they still run, by owner and target, and then by attempt.
type Key = (bool, String, String, u64);

/// The calls of one shard that are still to be reported.
#[derive(Default)]
pub(super) struct Unreported {
    calls: BTreeMap<Key, (Caller, Ungated)>,
    /// True while a task reports them.
    is_served: bool,
}

impl Unreported {
    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }

    /// The calls for the next report, and whose they are. They stay until it is answered.
    fn next(&self, wall: Duration) -> Option<(Caller, Vec<Key>, Vec<UngatedCall>)> {
        let (first, (caller, _)) = self.calls.first_key_value()?;
        let alike = self.calls.iter().take(REPORT_CALLS_MAX);
        let alike = alike.take_while(|(key, _)| (&key.1, &key.2) == (&first.1, &first.2));
        let aged = alike.map(|(key, (_, ungated))| {
            let mut call = UngatedCall::from(ungated.call.clone());
            call.age_us = micros(wall).saturating_sub(ungated.at_us);
            (key.clone(), call)
        });
        let (keys, calls) = aged.unzip();
        Some((caller.clone(), keys, calls))
    }
}

fn key_of(ungated: &Ungated, runs: bool) -> Key {
    let Ungated { call, owner, .. } = ungated;
    (runs, owner.clone(), call.target.clone(), call.attempt)
}

impl Delegate {
    /// Keeps the report of a call that has just been let through.
    pub(super) fn report_later(self: &Arc<Self>, watch: &Watch, caller: &Caller, call: Ungated) {
        self.keep(watch, key_of(&call, true), caller, call);
    }

    fn keep(self: &Arc<Self>, watch: &Watch, key: Key, caller: &Caller, call: Ungated) {
        if usize::try_from(self.metrics.unreported.get()).is_ok_and(|it| it >= UNREPORTED_MAX) {
            self.metrics.lost_reports.inc();
            tracing::warn!("too many ungated calls wait to be reported; one will not be charged");
            return;
        }
        let mut unreported = watch.unreported();
        if unreported
            .calls
            .insert(key, (caller.clone(), call))
            .is_none()
        {
            self.metrics.unreported.inc();
        }
        if !std::mem::replace(&mut unreported.is_served, true) {
            let shard = watch.shard.0;
            tracing::warn!(shard, "the shard does not answer; calls go out ungated");
            self.spawn(self.clone().report_all(watch.shard));
        }
    }

    fn forget(&self, watch: &Watch, key: &Key) -> bool {
        let was_kept = watch.unreported().calls.remove(key).is_some();
        self.metrics.unreported.dec_by(i64::from(was_kept));
        was_kept
    }

    /// Corrects the report of an ungated call, unless it is too late for that.
    pub(in crate::delegate) fn release_ungated(
        self: &Arc<Self>,
        caller: &Caller,
        mut ungated: Ungated,
        release: Release,
    ) -> Result<Receipt, WireError> {
        ungated.check_owner(caller)?;
        let (release, meaning) = self.handler.vet_release(caller, release)?;
        let target: &TargetName = &release.target;
        let watch = self.outages.of(self.shards.shard_of(target))?;
        let was_kept = self.forget(watch, &key_of(&ungated, true));
        let key = key_of(&ungated, false);
        let is_new = !watch.unreported().calls.contains_key(&key);
        let applies = was_kept || (is_new && watch.is_out(Duration::ZERO));
        if applies && release.outcome != CallOutcome::NotSent {
            let used = release.actual.iter();
            let used = used.map(|(name, units)| (name.to_string(), units));
            ungated.call.actual.extend(used);
            self.keep(watch, key, caller, ungated);
        }
        let mut receipt = Receipt::from(if applies {
            ReleaseOutcome::Applied
        } else {
            ReleaseOutcome::Already
        });
        receipt.meaning = meaning;
        Ok(receipt)
    }

    /// Reports the calls of a shard, whenever it answers, until none is left.
    async fn report_all(self: Arc<Self>, shard: ShardId) {
        let Ok(watch) = self.outages.of(shard) else {
            return;
        };
        loop {
            while watch.is_out(Duration::ZERO) {
                sleep(PROBE_EVERY / 4).await;
            }
            let (caller, keys, calls) = {
                let mut unreported = watch.unreported();
                let next = unreported.next(self.wall());
                unreported.is_served = next.is_some();
                let Some(next) = next else { break };
                next
            };
            let context = self.context(&caller, SETTLE_WITHIN);
            let lost = match self.handler.report(&context, calls).await {
                Ok(outcomes) => outcomes.iter().filter(|it| it.is_none()).count(),
                Err(error) if may_succeed_later(&error) => {
                    sleep(PROBE_EVERY).await;
                    continue;
                }
                Err(error) => {
                    tracing::warn!(%error, "ungated calls cannot be charged");
                    keys.len()
                }
            };
            self.metrics.lost_reports.inc_by(lost as u64);
            for key in &keys {
                self.forget(watch, key);
            }
        }
        tracing::info!(shard = shard.0, "all ungated calls are reported");
    }
}

//! Charges the calls that were let through, once their shard answers again.
//!
//! The node that lets a call through keeps its report, with the upper bound of its cost. A release at that node replaces this with
//! the real use, as long as the report has not left. Any other release comes too late to lower the charge, so it only adds what the call
//! has used beyond it.

use super::{Condition, Watch};
use crate::access::Caller;
use crate::delegate::identity::attempt_of;
use crate::delegate::seal::{Ungated, check_owner};
use crate::delegate::settle::may_succeed_later;
use crate::delegate::{Delegate, micros};
use crate::error::internal;
use crate::limits::{PROBE_EVERY, SETTLE_WITHIN, UNREPORTED_MAX};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admission::{CallOutcome, ReleaseOutcome, TargetName};
use weir_proto::call::{Receipt, Release, UngatedCall};
use weir_proto::error::WireError;
use weir_proto::limits::REPORT_CALLS_MAX;
use weir_proto::v1;

/// Sorts the calls that can share a report together: by whether they still run, by owner and target, and then by attempt. Those
/// that run come last, which gives them the most time to be released.
type Key = (bool, String, String, u64);

/// The calls of one shard that are still to be reported.
#[derive(Default)]
pub(super) struct Unreported {
    calls: BTreeMap<Key, (Caller, Ungated)>,
    /// The calls of the report that is on its way, in order. The rules go by the first report of an attempt.
    in_flight: Vec<Key>,
    /// True while a task reports these calls.
    is_served: bool,
}

impl Unreported {
    /// True if the report of this attempt is kept here, and the attempt has ended.
    pub(super) fn has_released(&self, ungated: &Ungated) -> bool {
        self.calls.contains_key(&key_of(ungated, false))
    }

    /// Removes a running call, so that its real use can replace it. False if its report has left.
    fn withdraw(&mut self, ungated: &Ungated) -> bool {
        let key = key_of(ungated, true);
        self.in_flight.binary_search(&key).is_err() && self.calls.remove(&key).is_some()
    }

    /// The calls for the next report, and whose they are. They are in flight until [`Unreported::landed`].
    fn next(&mut self, wall: Duration) -> Option<(Caller, Vec<UngatedCall>)> {
        let (first, (caller, _)) = self.calls.first_key_value()?;
        let alike = self.calls.iter().take(REPORT_CALLS_MAX);
        let alike = alike.take_while(|(key, _)| (&key.1, &key.2) == (&first.1, &first.2));
        // If its token was revoked meanwhile, that must not cost the calls of another.
        let token = caller.credential().token();
        let alike = alike.filter(|(_, (other, _))| other.credential().token() == token);
        let aged = alike.map(|(key, (_, ungated))| {
            let mut call = UngatedCall::from(ungated.call.clone());
            call.age_us = micros(wall).saturating_sub(ungated.at_us);
            (key.clone(), call)
        });
        let (keys, calls) = aged.unzip();
        self.in_flight = keys;
        Some((caller.clone(), calls))
    }

    /// Ends the report that is on its way. Unless it is to be repeated, removes its calls, and says how many.
    fn landed(&mut self, is_repeated: bool) -> usize {
        let keys = std::mem::take(&mut self.in_flight);
        let done = keys.iter().filter(|_| !is_repeated);
        done.filter_map(|key| self.calls.remove(key)).count()
    }
}

fn key_of(ungated: &Ungated, runs: bool) -> Key {
    let Ungated { call, owner, .. } = ungated;
    (runs, owner.clone(), call.target.clone(), call.attempt)
}

impl Delegate {
    /// Keeps the report of a call that has just been let through.
    pub(super) fn report_later(
        self: &Arc<Self>,
        watch: &Arc<Watch>,
        caller: &Caller,
        call: Ungated,
    ) {
        self.keep(watch, key_of(&call, true), caller, call);
    }

    /// Keeps a call whose [report](Delegate::report) without a run, made at `at` since 1970, has got no answer. It is the same attempt,
    /// so it is charged once even if that report has arrived.
    pub(in crate::delegate) fn report_again(
        self: &Arc<Self>,
        caller: &Caller,
        call: UngatedCall,
        at: Duration,
    ) -> Result<(), WireError> {
        let target = TargetName::new(&call.target).map_err(|_| internal("no target"))?;
        let watch = self.watch_of(&target)?;
        let tenant = caller.tenant_for(call.tenant);
        let call = v1::UngatedCall {
            attempt: attempt_of([&call.target, &tenant, &call.admission_id], None, at),
            target: call.target,
            tenant,
            priority: call.priority,
            admission_id: call.admission_id,
            actual: call.actual,
            age_us: 0,
            labels: call.labels,
        };
        let (owner, at_us) = (caller.owner().to_string(), micros(at));
        let ungated = Ungated { call, owner, at_us };
        self.keep(&watch, key_of(&ungated, false), caller, ungated);
        Ok(())
    }

    fn keep(self: &Arc<Self>, watch: &Arc<Watch>, key: Key, caller: &Caller, call: Ungated) {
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
            if watch.review() == Condition::Out {
                let shard = watch.shard.0;
                tracing::warn!(shard, "the shard does not answer; calls go out ungated");
            }
            self.spawn(self.clone().report_all(watch.clone()));
        }
    }

    fn withdraw_report(&self, watch: &Watch, ungated: &Ungated) -> bool {
        let was_kept = watch.unreported().withdraw(ungated);
        self.metrics.unreported.dec_by(i64::from(was_kept));
        was_kept
    }

    /// Corrects the report of an ungated call, as far as that can still be done.
    pub(in crate::delegate) fn release_ungated(
        self: &Arc<Self>,
        caller: &Caller,
        mut ungated: Ungated,
        release: Release,
    ) -> Result<Receipt, WireError> {
        check_owner(&ungated.owner, caller)?;
        let (release, meaning) = self.handler.vet_release(caller, release)?;
        let watch = self.watch_of(&release.target)?;
        let used = release.actual.iter();
        let used = used.map(|(name, units)| (name.to_string(), units));
        let was_sent = release.outcome != CallOutcome::NotSent;
        let _turn = super::lock(&watch.releasing);
        let was_released = watch.unreported().has_released(&ungated);
        let outcome = if was_released {
            ungated.call.actual.clear();
            ReleaseOutcome::Already
        } else if self.withdraw_report(&watch, &ungated) {
            ungated.call.actual.extend(used);
            ReleaseOutcome::Applied
        } else {
            let charged = std::mem::take(&mut ungated.call.actual);
            let beyond = used.filter_map(|(name, units)| {
                let beyond = units.saturating_sub(charged.get(&name).copied().unwrap_or(0));
                (beyond > 0).then_some((name, beyond))
            });
            ungated.call.actual = beyond.collect();
            // An attempt of its own, which is the same if the release is repeated.
            ungated.call.attempt = ungated.call.attempt.wrapping_add(1).max(1);
            ReleaseOutcome::Expired
        };
        if was_sent && !ungated.call.actual.is_empty() {
            self.keep(&watch, key_of(&ungated, false), caller, ungated);
        }
        let mut receipt = Receipt::from(outcome);
        receipt.meaning = meaning;
        Ok(receipt)
    }

    /// Reports the calls of a shard, whenever it is live, until none is left. After each report the shard gets as much time
    /// for other work as that took.
    async fn report_all(self: Arc<Self>, watch: Arc<Watch>) {
        loop {
            let changed = watch.changed();
            if watch.review() >= Condition::Silent {
                changed.await;
                continue;
            }
            let (caller, calls) = {
                let mut unreported = watch.unreported();
                let next = unreported.next(self.wall());
                unreported.is_served = next.is_some();
                let Some(next) = next else { break };
                next
            };
            let (context, count) = (self.context(&caller, SETTLE_WITHIN), calls.len());
            let sent_at = Instant::now();
            let lost = match self.handler.report(&context, calls).await {
                Ok(outcomes) => outcomes.iter().filter(|it| it.is_none()).count(),
                Err(error) if may_succeed_later(&error) => {
                    watch.unreported().landed(true);
                    sleep(self.pause_after(&error, PROBE_EVERY)).await;
                    continue;
                }
                Err(error) => {
                    tracing::warn!(%error, "ungated calls cannot be charged");
                    count
                }
            };
            self.metrics.lost_reports.inc_by(lost as u64);
            let done = watch.unreported().landed(false);
            self.metrics.unreported.dec_by(done as i64);
            sleep(sent_at.elapsed().min(SETTLE_WITHIN)).await;
        }
        tracing::info!(shard = watch.shard.0, "all ungated calls are reported");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Credential;
    use weir_net::tls::Presented;

    #[test]
    fn a_call_cannot_be_withdrawn_while_its_report_is_on_its_way() {
        let caller = Caller::without_rights(Credential::new(None, Presented::Plain)).unwrap();
        let calls = [1, 2].map(|attempt| {
            let mut ungated = Ungated::default();
            ungated.call.attempt = attempt;
            ungated
        });
        let mut unreported = Unreported::default();
        for call in &calls {
            let kept = (caller.clone(), call.clone());
            unreported.calls.insert(key_of(call, true), kept);
        }
        assert_eq!(unreported.next(Duration::ZERO).unwrap().1.len(), 2);
        assert!(!unreported.withdraw(&calls[0]));
        assert_eq!(unreported.landed(true), 0);
        assert!(unreported.withdraw(&calls[0]));
        assert_eq!(unreported.next(Duration::ZERO).unwrap().1.len(), 1);
        assert_eq!(unreported.landed(false), 1);
        assert!(!unreported.withdraw(&calls[1]));
    }
}

//! Calls in an outage: the mode refuses them, or lets them go out ungated.

use super::AttemptDriver;
use super::unanswered::LOG;
use crate::call::answer::Origin;
use crate::call::guard::Guard;
use crate::limits::{LOCAL_RETRY_MAX, LOCAL_RETRY_MIN};
use crate::lock::lock;
use crate::outage::local_share::{Candidate, LocalSlots, Take};
use crate::outage::ungated::{UngatedCall, UngatedEnd, UngatedKey};
use crate::routing::shard_table::ShardKey;
use crate::{Answer, Error, Mode};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::LabelName;
use weir_proto::v1::{AdmitRequest, CallOutcome};

impl AttemptDriver {
    /// The shard is out: decides by the mode, without asking or waiting.
    pub(super) fn decide_by_mode(
        &mut self,
        shard: ShardKey,
        since: Instant,
    ) -> Result<Answer, Error> {
        let shared = self.owner.shared.clone();
        if self.is_refill {
            return Err(self.refuse("the mode decides each call"));
        }
        if self.call.handling.is_gated {
            return Err(self.refuse("only the cluster may decide this call"));
        }
        shared.refusals.check(&self.call, Instant::now())?;
        if let Some(answer) = self.answer_if_held(shard) {
            return Ok(answer);
        }
        let (target, random) = (&self.call.target, || shared.rng.next_id());
        let mut candidates = lock(&shared.shares).candidates(target, self.call.ask(), random);
        if let Some(answer) = self.leave_out_held(shard, &mut candidates) {
            return Ok(answer);
        }
        if shared.options.mode == Mode::Closed {
            return Err(self.refuse("the mode is closed"));
        }
        let Some(first) = candidates.first() else {
            return Err(self.refuse("no upstream of the last known policy is for this call"));
        };
        if shared.options.mode == Mode::Local {
            return self.decide_by_share(shard, since, &candidates);
        }
        lock(&shared.counts).ungated_open += 1;
        Ok(self.go_ungated(shard, first.call.clone(), LocalSlots::default()))
    }

    /// Lets the call go to the first candidate whose local share has room. It waits for the best ones that ever will.
    fn decide_by_share(
        &mut self,
        shard: ShardKey,
        since: Instant,
        candidates: &[Candidate],
    ) -> Result<Answer, Error> {
        let (shared, now) = (self.owner.shared.clone(), Instant::now());
        for equals in candidates.chunk_by(|one, next| one.rank == next.rank) {
            let mut waits: Vec<Duration> = Vec::new();
            for Candidate { call, .. } in equals {
                let (target, mut slots) = (&self.call.target, LocalSlots::default());
                let taken = lock(&shared.shares).take(target, call, &mut slots, since, now);
                match taken {
                    Take::Go => {
                        lock(&shared.counts).ungated_local += 1;
                        return Ok(self.go_ungated(shard, call.clone(), slots));
                    }
                    Take::Wait(wait) => waits.push(wait),
                    Take::Never => {}
                }
            }
            if let Some(wait) = waits.into_iter().min() {
                self.pause_locally(shard, now);
                let usual = shared.rng.between(LOCAL_RETRY_MIN, LOCAL_RETRY_MAX);
                return Ok(self.defer_locally(Origin::LocalShare, wait.max(usual)));
            }
        }
        Err(self.refuse("no local share of this target"))
    }

    /// Lets the call go out, to be reported as `ask`. For a routed call, that has the upstream as its label `provider`.
    pub(super) fn go_ungated(
        &mut self,
        shard: ShardKey,
        ask: AdmitRequest,
        slots: LocalSlots,
    ) -> Answer {
        let provider = ask.labels.get(LabelName::PROVIDER);
        let upstream = provider.and_then(|it| self.call.listed(it));
        let mut may_have_grant = self.state.is_in_doubt() && self.owner.shared.bills_calls();
        if upstream.is_some() {
            self.leave_attempt(&ask);
            may_have_grant = false;
        }
        self.state.admitted();
        self.ticket.held = None;
        let shared = &self.owner.shared;
        let mut call = self.ungated_call(ask, may_have_grant);
        let is_lost = !lock(&shared.ungated).keep(&mut call);
        lock(&shared.counts).reports_lost += u64::from(is_lost);
        if shared.shard_table.let_through(shard, is_lost) {
            tracing::warn!(
                target: LOG,
                "too many ungated calls to report them all; the others are only counted"
            );
        }
        let target = self.call.target.clone();
        let guard = Guard::ungated(self.owner.clone(), target, call, slots);
        Answer::Admitted(guard.bound_for(upstream, self.deadline_at))
    }

    /// Goes on as a new attempt, and reports the present one as not sent if it has asked.
    ///
    /// A report ends any grant that its attempt got unheard. For a routed call that may be a grant at another upstream, which would
    /// then be charged in place of the one that was drawn.
    fn leave_attempt(&mut self, ask: &AdmitRequest) {
        if self.ticket.ask > 0 && self.owner.shared.bills_calls() {
            let mut call = self.ungated_call(ask.clone(), true);
            let end = UngatedEnd::new(CallOutcome::NotSent, BTreeMap::new(), None, BTreeMap::new());
            let mut ungated = lock(&self.owner.shared.ungated);
            if ungated.keep(&mut call) {
                ungated.end(&call, end);
            }
        }
        self.start_new_attempt();
    }

    fn ungated_call(&self, ask: AdmitRequest, may_have_grant: bool) -> Arc<UngatedCall> {
        let key = UngatedKey::new(&self.call.target, &ask.admission_id, self.ticket.attempt);
        UngatedCall::new(key, ask, Instant::now(), may_have_grant)
    }
}

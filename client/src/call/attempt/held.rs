//! Calls that an outage must not let through, because a limit of our own is known to be [spent](crate::outage::spent).

use super::AttemptDriver;
use crate::Answer;
use crate::call::answer::{Deferral, Origin, Rejection};
use crate::call::ticket::HeldUntil;
use crate::limits::{HELD_RETRY_MAX, HELD_RETRY_MIN};
use crate::lock::lock;
use crate::outage::local_share::Candidate;
use crate::outage::spent::{Hold, Shown, Subject, at_upstream};
use crate::routing::shard_table::ShardKey;
use std::sync::atomic::Ordering;
use tokio::time::Instant;
use weir_proto::frame::Decision;
use weir_proto::v1::RejectReason;

impl AttemptDriver {
    /// Remembers what the answer to an ask says about limits of our own.
    pub(super) fn note_decision(&mut self, decision: &Decision, asked_at: Instant) {
        let shown = match decision {
            Decision::Admitted(_) => None,
            Decision::Deferred(it) => Shown::of_deferral(it),
            // A stale rejection is about the ask, and says nothing about the call.
            Decision::Rejected(it) if it.reason() == RejectReason::Stale => return,
            Decision::Rejected(it) => Shown::of_rejection(it),
        };
        let deferred = shown
            .as_ref()
            .filter(|it| it.place.is_some() && it.extent.room_in_us.is_some());
        self.ticket.held = deferred.map(|it| HeldUntil::after(it.wait()));
        let shared = &self.owner.shared;
        if shown.is_none() && !shared.knows_spent.load(Ordering::Relaxed) {
            return;
        }
        let (mut spent, call) = (lock(&shared.spent), self.call.subject());
        match (shown, decision) {
            (Some(shown), _) if shown.extent.credit && spent.is_overtaken(call, asked_at) => {
                spent.answered(call)
            }
            (Some(shown), _) if self.call.is_routed() && shown.is_by_upstream() => {
                let (target, ask, id) = (&self.call.target, self.call.ask(), call.id);
                for terms in &lock(&shared.shares).counted_by(shown.limit, target, &ask) {
                    spent.learn(None, Subject { terms, id }, &shown, Instant::now());
                }
            }
            (Some(shown), _) => spent.learn(None, call, &shown, Instant::now()),
            // A grant that may only repeat or replace an earlier one shows nothing about the room for other calls.
            (None, Decision::Admitted(it)) if !self.state.is_in_doubt() => {
                let charged =
                    |name: &str| it.charged.get().get(name).is_some_and(|units| *units > 0);
                if it.upstream.is_empty() {
                    spent.admitted(call, asked_at, charged);
                } else {
                    let (terms, id) = (&at_upstream(&self.call.ask(), &it.upstream), call.id);
                    spent.admitted(Subject { terms, id }, asked_at, charged);
                }
            }
            (None, _) => spent.answered(call),
        }
        let knows_spent = !spent.is_empty();
        shared.knows_spent.store(knows_spent, Ordering::Relaxed);
    }

    /// The answer that the cluster would give, if the call is known not to fit yet.
    pub(super) fn answer_if_held(&mut self, shard: ShardKey) -> Option<Answer> {
        let (shared, now) = (&self.owner.shared, Instant::now());
        let ticket_until = self.ticket.held.map(|it| it.instant);
        let hold = lock(&shared.spent).hold(self.call.subject(), ticket_until, now)?;
        Some(self.answer_held(shard, &hold, now))
    }

    /// Leaves out the upstreams at which a routed call is held, as by a budget for one of them. If that is all of them, it answers
    /// by the hold that ends first.
    pub(super) fn leave_out_held(
        &mut self,
        shard: ShardKey,
        candidates: &mut Vec<Candidate>,
    ) -> Option<Answer> {
        if !self.call.is_routed() {
            return None;
        }
        let (mut holds, now) = (Vec::<Hold>::new(), Instant::now());
        candidates.retain(|Candidate { call, .. }| {
            let (terms, id) = (call, call.admission_id.as_str());
            let hold = lock(&self.owner.shared.spent).hold(Subject { terms, id }, None, now);
            let is_open = hold.is_none();
            holds.extend(hold);
            is_open
        });
        let first = holds
            .into_iter()
            .min_by_key(|it| (it.is_closed, it.rejects, it.until));
        let first = first.filter(|_| candidates.is_empty())?;
        Some(self.answer_held(shard, &first, now))
    }

    fn answer_held(&mut self, shard: ShardKey, hold: &Hold, now: Instant) -> Answer {
        self.pause_locally(shard, now);
        let shared = &self.owner.shared;
        let ticket_until = self.ticket.held.map(|it| it.instant);
        let wait = hold.until.saturating_duration_since(now);
        if hold.is_closed || hold.rejects || self.deadline_at.is_some_and(|at| at < hold.until) {
            return Answer::Rejected(Rejection::of_hold(hold, wait));
        }
        if hold.travels && ticket_until != Some(hold.until) {
            self.ticket.held = Some(HeldUntil::after(wait));
        }
        self.state.handed_over();
        let retry_in = shared.rng.between(HELD_RETRY_MIN, HELD_RETRY_MAX).min(wait);
        Answer::Deferred(Deferral {
            earliest_in: wait,
            limit: hold.limit.as_ref().to_owned(),
            ..Deferral::local(Origin::NoAnswer, retry_in, self.ticket)
        })
    }
}

//! The answer to a call during an outage.

use super::draw::{Candidate, draw};
use super::{lock, subject};
use crate::delegate::admit::{Admission, Admitting, Permit, no_decision};
use crate::delegate::micros;
use crate::delegate::seal::{Grant, Ungated};
use crate::limits::{HELD_ADJUSTMENTS_MAX, HELD_RETRY, ID_REUSES_MAX, TOP_UP_RACES_FOR};
use crate::operation::normalize::tenant_under;
use std::collections::BTreeMap;
use tokio::time::{Instant, sleep_until};
use weir_admission::lean::Tree as _;
use weir_admission::{
    AdjustTenant, DimensionName, LabelName, Quota, ScopedKind, State, TargetName, TenantName,
    Transfer,
};
use weir_client::spent::{Hold, at_upstream};
use weir_config::OutageMode;
use weir_proto::error::WireError;
use weir_proto::v1;

/// What the limits that are known to be spent leave of a call in an outage.
enum Way {
    /// It may go out, and if it is routed, to this upstream.
    Free(Option<String>),
    Held(Hold),
}

impl Admitting<'_> {
    /// Decides without the shard. `None` if the call is to wait for it.
    pub(in crate::delegate) fn decide_by_mode(&mut self) -> Result<Option<Admission>, WireError> {
        let ask = v1::AdmitRequest {
            ask: 1,
            ..self.terms.clone()
        };
        self.delegate.handler.vet_ask(self.caller, ask.into())?;
        if self.fails_over {
            return Err(no_decision());
        }
        let now = Instant::now();
        let waits = now
            < self
                .deadline_at
                .map_or(self.wait_until, |it| it.min(self.wait_until));
        let way = self.way_out(self.candidates()?, now);
        match (way, self.delegate.config.outage) {
            (Way::Held(hold), _) => Ok(self.held(&hold, now, waits)),
            (Way::Free(upstream), OutageMode::Open) => {
                Ok(Some(Admission::Granted(self.let_through(upstream))))
            }
            (Way::Free(_), OutageMode::Closed) if waits => Ok(None),
            (Way::Free(_), OutageMode::Closed) => Err(no_decision()),
        }
    }

    /// Whether the call may go out. A routed one goes to one of the `candidates` at which no limit is known to hold it.
    fn way_out(&self, mut candidates: Vec<Candidate>, now: Instant) -> Way {
        if let Some(hold) = self.hold(&self.terms, now) {
            return Way::Held(hold);
        }
        let mut holds = Vec::new();
        for candidate in &mut candidates {
            let hold = self.hold(&at_upstream(&self.terms, &candidate.name), now);
            candidate.is_held = hold.is_some();
            holds.extend(hold);
        }
        let shortest = holds.into_iter().min_by_key(|it| (it.is_closed, it.until));
        // The attempt is as good as a random number, and gives a repeated request the upstream that its report names.
        let drawn = draw(&candidates, self.terms.affinity, self.terms.attempt);
        match (drawn, shortest) {
            (None, Some(hold)) => Way::Held(hold),
            (drawn, _) => Way::Free(drawn.map(|it| it.name.clone())),
        }
    }

    /// What keeps the call from going out, unless this node's replica has a top-up or a refund that may be from after the cluster's answer.
    fn hold(&self, terms: &v1::AdmitRequest, now: Instant) -> Option<Hold> {
        let (spent, call) = (&self.delegate.outages.spent, subject(terms));
        lock(spent).hold(call, None, now)?;
        let adjustments = self.last_adjustments().unwrap_or_default();
        let (wall, read_at) = (self.delegate.wall(), Instant::now());
        let mut spent = lock(spent);
        spent.forget_if(call, |hold| {
            let age = read_at.saturating_duration_since(hold.learned_at);
            let learned_at = micros(wall.saturating_sub(age + TOP_UP_RACES_FOR));
            let mut later = adjustments.iter().filter(|(it, _)| it.at > learned_at);
            later.any(|(it, quota)| makes_room(it, quota, hold, terms))
        });
        spent.hold(call, None, now)
    }

    /// The newest adjustments of the call's tenant, as far as this node's replica has them. With each comes what is now
    /// left in the accounts that its labels select.
    fn last_adjustments(&self) -> Option<Vec<(AdjustTenant, Quota)>> {
        self.peek(|state, target, tenant| {
            let page = state.adjustments(target, tenant, (0, HELD_ADJUSTMENTS_MAX))?;
            let with_quota = page.items.into_iter().map(|it| {
                let quota = state.quota(target, tenant, None, &it.labels, state.now())?;
                Some((it.clone(), quota))
            });
            with_quota.collect()
        })?
    }

    /// The answer that the cluster would give to a call that is known not to fit yet.
    fn held(&self, hold: &Hold, now: Instant, waits: bool) -> Option<Admission> {
        let (limit, wait) = (&hold.limit, hold.until - now);
        let message =
            format!("the cluster does not answer, but limit {limit:?} had too little room left");
        let mut rejected = v1::Rejected {
            message,
            ..hold.rejected(wait)
        };
        if hold.is_closed {
            return Some(Admission::Rejected(v1::Rejected {
                reason: v1::RejectReason::NeverFits.into(),
                message: format!(
                    "the cluster does not answer, but limit {:?} had a cap of 0",
                    hold.limit
                ),
                ..rejected
            }));
        }
        if hold.rejects {
            rejected.set_reason(v1::RejectReason::QueueFull);
            rejected.set_cause(v1::QueueFullCause::QueueMax);
            return Some(Admission::Rejected(rejected));
        }
        if self.deadline_at.is_some_and(|at| at < hold.until) {
            rejected.set_reason(v1::RejectReason::Deadline);
            return Some(Admission::Rejected(rejected));
        }
        let deferred = v1::Deferred {
            retry_in_us: micros(wait.min(HELD_RETRY)),
            earliest_in_us: rejected.earliest_in_us,
            limit: rejected.limit,
            ..v1::Deferred::default()
        };
        (!waits).then(|| Admission::Deferred(deferred, self.ticket()))
    }

    /// The attempt `first`. If this node's replica remembers its end, the id is used again for another call, which gets the
    /// next free one. A repeated request finds the same, also if its lost answer has been booked as a running call since.
    fn unended_attempt(&self, first: u64) -> u64 {
        let id = self.terms.admission_id.as_bytes();
        let free = self.peek(|state, target, tenant| {
            let mut attempts = (0..ID_REUSES_MAX).map(|it| first.wrapping_add(it).max(1));
            attempts.find(|it| !state.has_ended(target, tenant, id, *it))
        });
        (free.unwrap_or(Some(first)))
            .unwrap_or_else(|| self.delegate.draw())
            .max(1)
    }

    /// True if the request repeats one that a node has let through and reported as running, so that its answer was lost.
    pub(in crate::delegate) fn repeats_ungated(&self) -> bool {
        let (id, attempt) = (self.terms.admission_id.as_bytes(), self.terms.attempt);
        !self.fails_over
            && self.peek(|state, target, tenant| state.is_running(target, tenant, id, attempt))
                == Some(true)
    }

    /// The answer to a request that [repeats an ungated one](Admitting::repeats_ungated), while the rules take it for stale.
    ///
    /// A refusal would make its caller begin another attempt, which would be booked beside the first. The node does not ask again
    /// by itself, since the request may instead be an old one that nobody waits for.
    pub(in crate::delegate) async fn put_off(&self) -> Admission {
        let retry_at = Instant::now() + HELD_RETRY;
        if self.deadline_at.is_some_and(|at| at < retry_at) {
            return Admission::Rejected(v1::Rejected {
                reason: v1::RejectReason::Deadline.into(),
                message: "this attempt was let through in an outage, and has to wait a few seconds"
                    .into(),
                earliest_in_us: micros(HELD_RETRY),
                ..v1::Rejected::default()
            });
        }
        // The caller of a long poll asks again at once.
        sleep_until(retry_at.min(self.wait_until)).await;
        let deferred = v1::Deferred {
            retry_in_us: micros(HELD_RETRY),
            ..v1::Deferred::default()
        };
        Admission::Deferred(deferred, self.ticket())
    }

    /// Reads this node's replica, with the call's target and its tenant as the rules know it. `None` without a replica.
    pub(super) fn peek<T>(
        &self,
        read: impl FnOnce(&State, &TargetName, &TenantName) -> T,
    ) -> Option<T> {
        let target = TargetName::new(&self.terms.target).ok()?;
        let named = TenantName::new(&self.terms.tenant).ok()?;
        let replica = self.delegate.shards.replica(self.watch.shard)?;
        Some(replica.peek(|state| {
            let policy = state.policy(&target);
            let tenant = policy.map_or_else(|| named.clone(), |it| tenant_under(it, &named));
            read(state, &target, &tenant)
        }))
    }

    /// Reports the attempt of a routed call as not sent, and gives the call another, which a repeated request finds too.
    ///
    /// A report ends any grant that its attempt got unheard. That grant may be for another upstream, which would then be charged
    /// in place of the one that was drawn.
    fn leave_attempt(&self, ungated: &mut Ungated) {
        let mut left = ungated.clone();
        left.call.running = false;
        left.call.set_outcome(v1::CallOutcome::NotSent);
        if self.delegate.corrects_reports() {
            self.delegate.report_later(&self.watch, self.caller, left);
        }
        ungated.call.attempt = self.unended_attempt(!self.terms.attempt);
    }

    fn let_through(&self, upstream: Option<String>) -> Permit {
        if self.terms.dry_run {
            return Permit::of_peek(true);
        }
        let mut terms = self.terms.clone();
        if let Some(upstream) = &upstream {
            // Its report is then charged to that upstream's account, at that upstream's prices.
            (terms.labels).insert(LabelName::PROVIDER.into(), upstream.clone());
        }
        let bounds = terms.cost.iter().chain(&terms.cost_max);
        let charged = BTreeMap::of(bounds.map(|(name, units)| (name.clone(), *units)));
        let mut call = v1::UngatedCall {
            target: terms.target.clone(),
            tenant: terms.tenant,
            priority: terms.priority,
            admission_id: terms.admission_id,
            attempt: self.unended_attempt(terms.attempt),
            labels: terms.labels,
            cost: terms.cost,
            cost_max: terms.cost_max,
            running: !self.is_never_released,
            ..v1::UngatedCall::default()
        };
        if !self.delegate.corrects_reports() {
            // Older rules estimate nothing, and a node of version 1.0 reads only this field of the grant.
            call.actual.clone_from(&charged);
        }
        let mut ungated = Ungated {
            call,
            owner: self.caller.owner().to_string(),
            at_us: micros(self.delegate.wall()),
        };
        if upstream.is_some() && self.may_have_grant() {
            self.leave_attempt(&mut ungated);
        }
        if self.watch.reports().was_released(&ungated) {
            // The id of a released call is used again, so this is another call.
            ungated.call.attempt = self.delegate.draw().max(1);
        }
        self.delegate.metrics.ungated.inc();
        self.delegate
            .report_later(&self.watch, self.caller, ungated.clone());
        let grant = Grant {
            target: terms.target,
            ungated: Some(Box::new(ungated)),
            ..Grant::default()
        };
        Permit {
            grant: self.delegate.seal.write(&grant),
            at: Instant::now(),
            send_within: self.send_within,
            admitted: v1::Admitted {
                charged,
                upstream: self.as_listed(upstream.unwrap_or_default()),
                ..v1::Admitted::default()
            },
            is_ungated: true,
            is_prepaid: false,
        }
    }
}

/// True if an adjustment has given something to the account in which a call is held, and its `quota` has some of that left.
fn makes_room(
    adjustment: &AdjustTenant,
    quota: &Quota,
    hold: &Hold,
    call: &v1::AdmitRequest,
) -> bool {
    let each = hold.own_limit.as_ref().map_or("", |it| it.each.as_str());
    let member = adjustment.labels.named(each).map(|it| it.as_str());
    let is_callers =
        each == LabelName::TENANT || member == call.labels.get(each).map(String::as_str);
    let mut added = adjustment.add.iter();
    let is_raised = added.any(|(limit, units)| limit.as_str() == &*hold.limit && *units > 0);
    let is_refund = matches!(adjustment.transfer, Some(Transfer::Refund(_)));
    // Either may only lessen a debt, and neither lifts a suspension.
    let has_room = quota.limits.iter().any(|it| {
        let is_budget =
            it.kind == ScopedKind::Fixed && it.dimension.as_str() == DimensionName::MICRO_USD;
        it.name.as_str() == &*hold.limit
            && it.remaining > 0
            && (is_raised || (is_refund && is_budget))
    });
    is_callers && has_room && !hold.is_closed
}

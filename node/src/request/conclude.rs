//! What follows from outcomes: metrics, who waits to be woken, and the answers.

use super::Handler;
use super::submission::{Metadata, Pending};
use crate::access::Isolation;
use crate::limits::SUSPENSION_ASSUMED_US;
use crate::operation::choices::list_in_policy;
use crate::operation::{Answered, Setting};
use crate::shards::batch::Decided;
use crate::wakes::{TargetQueue, TicketRef, Waiters, ask_name};
use weir_admission::{
    Admit, AdmitOutcome, AskName, CallOutcome, DimensionName, EnforcedBy, Extent, LimitName,
    Operation, Outcome, Policy, RegionName, Rejected, ReleaseOutcome, ShardId, WorkerOperation,
    WorkerOutcome,
};
use weir_proto::call::Answer;
use weir_proto::convert::admit::write_remaining;

impl Handler {
    /// Records the outcomes of a submission and returns its answers, in order. `waiters` are those of its caller, if that
    /// can be woken; `branch` is its region if it is a branch.
    pub(super) fn conclude(
        &self,
        mut pending: Pending,
        decided: Decided,
        branch: Option<&RegionName>,
        waiters: Option<&Waiters>,
    ) -> impl Iterator<Item = Answered> + use<'_> {
        let shard = pending.shard;
        self.record(&mut pending, &decided, branch, waiters);
        let decided = decided.into_iter().zip(pending.metadata);
        decided.map(move |((operation, outcome), metadata)| {
            self.answer(&operation, outcome, &metadata, shard)
        })
    }

    /// The answer that an outcome stands for, with the valid names if it refuses one.
    pub(super) fn answer(
        &self,
        operation: &Operation,
        outcome: Outcome,
        metadata: &Metadata,
        shard: ShardId,
    ) -> Answered {
        let answered = Answer::of(operation, outcome, shard);
        answered
            .map(|it| self.with_usage_rules(operation, metadata.add_to(it)))
            .map(|it| self.with_limit_described(operation, it))
            .map(|it| self.with_remaining(operation, metadata, it))
            .map_err(|error| {
                let Operation::Worker(WorkerOperation::Admit(ask)) = operation else {
                    return error;
                };
                list_in_policy(&self.shards, ask, error)
            })
    }

    /// Adds to a prepaid grant how the usage of its calls is read and billed.
    fn with_usage_rules(&self, operation: &Operation, mut answer: Answer) -> Answer {
        if let Answer::Admit(decision) = &mut answer
            && let AdmitOutcome::Admitted(admitted) = &decision.outcome
            && let Some(grant) = admitted.grant.filter(|_| admitted.calls > 0)
            && let Operation::Worker(WorkerOperation::Admit(ask)) = operation
        {
            let setting = Setting::of_grant(&self.shards, &ask.target, grant);
            decision.usage_rules = Some(Box::new(setting.usage_rules(
                &self.shards,
                &ask.target,
                grant,
            )));
        }
        answer
    }

    /// Adds to the admission of a single call what its caller has left, if that wants to know. Calls that were decided since
    /// then may count already.
    fn with_remaining(
        &self,
        operation: &Operation,
        metadata: &Metadata,
        mut answer: Answer,
    ) -> Answer {
        if metadata.with_remaining()
            && let Answer::Admit(decision) = &mut answer
            && let AdmitOutcome::Admitted(admitted) = &decision.outcome
            && admitted.calls == 0
            && let Operation::Worker(WorkerOperation::Admit(ask)) = operation
            && let Some(replica) = self.shards.replica(decision.shard)
        {
            // Limits that select by the label `provider` count a routed call too.
            let routed = admitted.upstream.as_ref().map(|upstream| Admit {
                labels: ask.labels.at_upstream(upstream),
                ..Admit::clone(ask)
            });
            let limits = replica.peek(|state| match &routed {
                Some(routed) => state.remaining(routed),
                None => state.remaining(ask),
            });
            decision.remaining = limits.iter().flatten().map(write_remaining).collect();
        }
        answer
    }

    /// Adds to the rejection of a call that can never fit what the rules leave out: whether its numbers are money, and whom a cap
    /// of 0 suspends, so that an outage does not let those calls through.
    fn with_limit_described(&self, operation: &Operation, mut answer: Answer) -> Answer {
        if let Answer::Admit(decision) = &mut answer
            && let AdmitOutcome::Rejected(Rejected::NeverFits { limit, cap, .. }) =
                &decision.outcome
            && let Operation::Worker(WorkerOperation::Admit(ask)) = operation
            && let Some(replica) = self.shards.replica(decision.shard)
        {
            let described = replica.peek(|state| {
                let policy = state.policy(&ask.target)?;
                let suspended = (*cap == 0).then(|| suspended_by(policy, limit));
                Some((counts_money(policy, limit), suspended.flatten()))
            });
            (decision.is_above_budget, decision.suspended) = described.unwrap_or_default();
        }
        answer
    }

    /// Like [`Handler::conclude`], but leaves the answers to the caller.
    pub(super) fn record(
        &self,
        pending: &mut Pending,
        decided: &Decided,
        branch: Option<&RegionName>,
        waiters: Option<&Waiters>,
    ) {
        self.count(pending, decided, branch);
        self.note_use(&pending.isolation, decided);
        self.note_refusals(pending.shard, decided);
        self.update_waiters(pending, decided, waiters);
    }

    /// Remembers whose calls were rejected, and who has been admitted since.
    fn note_refusals(&self, shard: ShardId, decided: &Decided) {
        let Some(refusals) = self.shards.refusals(shard) else {
            return;
        };
        for (operation, outcome) in decided {
            let (
                Operation::Worker(WorkerOperation::Admit(ask)),
                Outcome::Worker(WorkerOutcome::Admit(decision)),
            ) = (operation, outcome)
            else {
                continue;
            };
            match decision {
                _ if ask.dry_run => {}
                AdmitOutcome::Admitted(_) => refusals.note_admitted(ask),
                // No caller sees these rejections: its client asks again.
                AdmitOutcome::Deferred(_) | AdmitOutcome::Rejected(Rejected::Stale) => {}
                AdmitOutcome::Rejected(_) if ask.is_for_many() => {}
                AdmitOutcome::Rejected(_) => {
                    let answer = Answer::of(operation, outcome.clone(), shard);
                    let answer = answer.map(|it| self.with_limit_described(operation, it));
                    if let Ok(Answer::Admit(decision)) = answer {
                        refusals.note_rejected(ask, decision);
                    }
                }
            }
        }
    }

    /// Remembers who uses each target and which models, as far as access control needs that.
    fn note_use(&self, isolation: &Isolation, decided: &Decided) {
        let mut last = None;
        // The rules refuse what names an unknown target.
        for (operation, _) in decided
            .iter()
            .filter(|(_, it)| matches!(it, Outcome::Worker(_)))
        {
            let used = match operation.as_worker() {
                Some(WorkerOperation::Admit(ask)) if !ask.dry_run => {
                    isolation.note_models(ask);
                    Some((&ask.target, &ask.principal))
                }
                Some(WorkerOperation::Report(call)) => Some((&call.target, &call.principal)),
                Some(_) | None => None,
            };
            if let Some((target, principal)) = used.filter(|_| isolation.is_on() && used != last) {
                self.claims.note_use(target, principal);
                last = used;
            }
        }
    }

    fn count(&self, pending: &Pending, decided: &Decided, branch: Option<&RegionName>) {
        let decisions = decided.iter().filter_map(|decided| match decided {
            // Clients probe a shard with dry runs: they charge nothing, wait for nothing and are no decisions.
            (
                Operation::Worker(WorkerOperation::Admit(ask)),
                Outcome::Worker(WorkerOutcome::Admit(outcome)),
            ) if !ask.dry_run => {
                let is_unseen = ask.is_for_many() && matches!(outcome, AdmitOutcome::Rejected(_));
                (!is_unseen).then_some((&ask.target, &ask.priority, outcome))
            }
            _ => None,
        });
        self.shards.demand().count(pending.shard, branch, decided);
        let catalog = self.shards.groups().catalog();
        catalog.count_operations(pending.shard, decided.len());
        self.metrics.decided(decisions, pending.arrived.elapsed());
        for ((operation, outcome), metadata) in decided.iter().zip(&pending.metadata) {
            if let Operation::Worker(WorkerOperation::Release(release)) = operation
                && let Outcome::Worker(WorkerOutcome::Release(released)) = outcome
                && released.outcome == ReleaseOutcome::Applied
            {
                self.claims.log_hold(release);
                if let Some(meaning) = metadata.meaning() {
                    self.metrics.responded(&release.target, meaning.verdict);
                }
                if let CallOutcome::Throttled { .. } = release.outcome {
                    let named = metadata.throttled();
                    let dimensions = || self.shards.dimensions(&release.target);
                    self.metrics.throttled(&release.target, named, dimensions);
                    self.shards.throttles().note(&release.target);
                }
            }
        }
    }

    /// Registers deferred calls to be woken, and removes those that no longer wait.
    fn update_waiters(&self, pending: &mut Pending, decided: &Decided, waiters: Option<&Waiters>) {
        let shard = pending.shard;
        let had_waiters = self.wakes.has_waiters();
        let mut registered = false;
        for ((operation, outcome), metadata) in decided.iter().zip(&mut pending.metadata) {
            let end = |ask: &AskName| match waiters {
                Some(waiters) => waiters.end(ask, outcome),
                None => self.wakes.decided(ask, outcome),
            };
            match (
                metadata.take_wake(),
                operation,
                waiters.zip(ticket_of(outcome)),
            ) {
                (Some(ask), _, Some((waiters, ticket))) => {
                    let is_confined = pending.isolation.confines(&ask.principal);
                    let holder = is_confined.then_some(&ask.principal);
                    let Ok(share) = self.shares.waiters.take(holder, 1) else {
                        // Its caller asks again when the deferral ends.
                        self.wakes.unreachable(shard, ask);
                        continue;
                    };
                    let target = ask.target.clone();
                    let queue = TargetQueue { shard, target };
                    waiters.wait_on_share(TicketRef { queue, ticket }, ask, share);
                    registered = true;
                }
                // While nobody waits, no wait can end.
                _ if !had_waiters && !registered => {}
                (Some(ask), _, None) => end(&ask),
                (_, Operation::Worker(WorkerOperation::Admit(ask)), _) if !ask.dry_run => {
                    end(&ask_name(ask))
                }
                (_, Operation::Worker(WorkerOperation::Cancel(ask)), _) => end(ask),
                _ => {}
            }
        }
        if registered && let Some(waiters) = waiters {
            waiters.check_leads(&self.shards, shard);
        }
    }
}

fn counts_money(policy: &Policy, limit: &LimitName) -> bool {
    let plain = policy.limits.iter().map(|it| (&it.name, &it.dimension));
    let scoped = policy.scoped_limits.iter();
    let mut all = plain.chain(scoped.map(|it| (&it.name, &it.dimension)));
    all.any(|(name, dimension)| name == limit && dimension.as_str() == DimensionName::MICRO_USD)
}

/// The calls that a cap of 0 suspends together with a rejected one; `None` unless we enforce that limit.
fn suspended_by(policy: &Policy, name: &LimitName) -> Option<Box<Extent>> {
    let limit = policy.scoped_limits.iter().find(|it| it.name == *name)?;
    let is_ours = limit.each.is_some() || limit.enforced_by == EnforcedBy::Us;
    let extent = || Extent {
        each: limit.each.clone(),
        only: limit.only.keys().next().cloned(),
        room_in: Some(SUSPENSION_ASSUMED_US),
        dimension: Some(limit.dimension.clone()),
        reservation: None,
        refuse_with: limit.refuse_with,
        // No top-up lifts a suspension.
        is_credit: false,
        is_restored: false,
    };
    is_ours.then(|| Box::new(extent()))
}

fn ticket_of(outcome: &Outcome) -> Option<u64> {
    let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) = outcome else {
        return None;
    };
    deferred.ticket
}

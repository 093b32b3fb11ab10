//! Releases, cancels and extensions of the calls that a branch admitted itself. Their workers are answered at once, and
//! the leader learns of them afterwards. Each method returns `None` for a request that the leader has to answer.

use super::calls::{BranchCall, Cover, Stage};
use super::{BranchTask, micros};
use crate::operation::{Checked, Remarks, Setting, release_of};
use crate::region::branch::grant;
use crate::wakes::ask_name;
use std::time::Duration;
use weir_admission::branch::Branch;
use weir_admission::limits::UNRELEASED_MEMORY_MIN;
use weir_admission::{
    Admitted, Amounts, AskName, CallOutcome, CancelOutcome, Extend, ExtendOutcome, GrantId,
    LabelName, Operation, Outcome, Principal, Refusal, Release, ReleaseOutcome, Stamp,
    WorkerOperation, WorkerOutcome,
};

const NOT_OWNER: Option<Outcome> = Some(Outcome::Refused(Refusal::NotOwner));

impl BranchCall {
    /// True if `caller` may act on this call. As on the leader, calls outlast a switch of access control, without which
    /// all callers are anonymous.
    pub(super) fn belongs_to(&self, caller: &Principal) -> bool {
        let owner = &self.ask.principal;
        owner == caller
            || [owner, caller]
                .iter()
                .any(|it| it.as_str() == Principal::ANONYMOUS)
    }
}

impl BranchTask {
    /// How long a grant lasts unless it is released or extended, as on the leader.
    pub(super) fn grant_lifetime(&self) -> Duration {
        let limits = self.rules.policy().into_iter().flat_map(|it| &it.limits);
        Duration::from_micros(
            limits
                .map(|it| it.per)
                .fold(UNRELEASED_MEMORY_MIN, u64::max),
        )
    }

    /// Parses the response to a call that the branch admitted itself, whose labels no replica knows. The text is then dropped,
    /// since the release may have to wait long for its grant. It is kept if the policy has got prices, which only the leader applies.
    pub(super) fn parse_for_own_call(&mut self, checked: &mut Checked) {
        if let Some(release) = release_of(&mut checked.operation)
            && let Some(call) = self.calls.get(release.grant)
            && let Some(unparsed) = checked.remarks.unparsed.take()
            && let Some(policy) = self.rules.policy()
        {
            let setting = Setting::of_policy(policy, call.ask.labels.named(LabelName::PROVIDER));
            setting.parse(&self.branches.shards, release, &unparsed);
            checked.remarks.unparsed = policy.has_prices().then_some(unparsed);
        }
    }

    pub(super) fn release(&mut self, release: &Release, remarks: &Remarks) -> Option<Outcome> {
        let id = release.grant;
        let Some(call) = self.calls.get(id) else {
            let is_own = grant::is_from(id, self.branches.node());
            return is_own.then_some(Outcome::Worker(WorkerOutcome::Release(
                ReleaseOutcome::Unknown.into(),
            )));
        };
        if !call.belongs_to(&release.principal) {
            return NOT_OWNER;
        }
        if call.stage != Stage::Running {
            return Some(Outcome::Worker(WorkerOutcome::Release(
                ReleaseOutcome::Already.into(),
            )));
        }
        call.stage = Stage::Released;
        self.suspend_if_throttled(release);
        self.deliver_release(release.clone(), remarks.clone());
        self.calls.keep(id, Duration::ZERO);
        Some(Outcome::Worker(WorkerOutcome::Release(
            ReleaseOutcome::Applied.into(),
        )))
    }

    /// Stops starting calls on the block after a 429. Only the leader can weigh that of a confined principal.
    pub(super) fn suspend_if_throttled(&mut self, release: &Release) {
        if matches!(release.outcome, CallOutcome::Throttled { .. })
            && !self.confines(&release.principal)
        {
            self.rules.suspend();
        }
    }

    pub(super) fn confines(&self, principal: &Principal) -> bool {
        self.branches
            .shards
            .access()
            .isolation()
            .confines(principal)
    }

    /// Takes a release to whatever covers its call now.
    pub(super) fn deliver_release(&mut self, release: Release, remarks: Remarks) {
        let (id, now) = (release.grant, self.now());
        let Some(call) = self.calls.get(id) else {
            return;
        };
        self.unreported
            .correct(&release, &call.admitted, self.rules.policy());
        match call.cover {
            Cover::Block(ref owed) if release.outcome == CallOutcome::NotSent => {
                let cancel =
                    Operation::Worker(WorkerOperation::Cancel(Box::new(ask_name(&owed.ask))));
                self.take_back(id, Stage::Released);
                self.tell_leader(cancel);
            }
            Cover::Block(ref mut owed) => {
                owed.release = Some((release, remarks));
                if owed.is_stuck() {
                    self.ask_leader_for(id);
                }
            }
            Cover::Leader(grant) => {
                complete(&mut self.rules, call.started, &call.admitted, &release);
                let operation = Operation::from(Release { grant, ..release });
                self.tell_leader(Checked { operation, remarks });
            }
            Cover::Alone(grant) => {
                let mut release = Release { grant, ..release };
                // The principal may have become confined since its call has started.
                release.billing.is_confined = self.confines(&release.principal);
                if let CallOutcome::Throttled { retry_after } = &mut release.outcome
                    && release.billing.is_confined
                {
                    // Nobody here can confirm its wait.
                    *retry_after = 0;
                }
                self.rules.settle_alone(now, &Operation::from(release));
            }
            Cover::Nothing => {}
        }
    }

    pub(super) fn cancel(&mut self, ask: &AskName) -> Option<Outcome> {
        let operation = Operation::Worker(WorkerOperation::Cancel(Box::new(ask.clone())));
        let call = self.calls.of_admission(&ask.tenant, &ask.admission_id);
        let outcome = match call.filter(|(_, call)| call.ask.attempt == ask.attempt) {
            None => {
                self.rules.cancelled(ask);
                self.relayed.awake(ask.attempt, &ask.admission_id);
                self.rules.settle_alone(self.now(), &operation)?
            }
            Some((_, call)) if !call.belongs_to(&ask.principal) => return NOT_OWNER,
            Some((_, call)) if ask.ask < call.ask.ask => {
                return Some(Outcome::Worker(WorkerOutcome::Cancel(CancelOutcome::Stale)));
            }
            Some((_, call)) if call.stage != Stage::Running => {
                return Some(Outcome::Worker(WorkerOutcome::Cancel(
                    CancelOutcome::Nothing,
                )));
            }
            Some((id, call)) => {
                call.ask.ask = ask.ask;
                self.take_back(id, Stage::Cancelled);
                self.rules.settle_alone(self.now(), &operation);
                Outcome::Worker(WorkerOutcome::Cancel(CancelOutcome::GrantRefunded))
            }
        };
        self.tell_leader(operation);
        Some(outcome)
    }

    /// Ends a call that was certainly not sent, and restores the block if it is on it.
    pub(super) fn take_back(&mut self, id: GrantId, stage: Stage) {
        self.unreported.withdraw(id);
        if let Some(Cover::Block(owed)) = self.calls.cover(id, Cover::Nothing) {
            self.rules.cancel_debt(owed.debt);
        }
        if let Some(call) = self.calls.get(id) {
            call.stage = stage;
        }
        self.calls.keep(id, Duration::ZERO);
    }

    pub(super) fn extend(&mut self, extend: &Extend) -> Option<Outcome> {
        let id = extend.grant;
        let Some(call) = self.calls.get(id) else {
            let is_own = grant::is_from(id, self.branches.node());
            return is_own.then_some(Outcome::Worker(WorkerOutcome::Extend(
                ExtendOutcome::Unknown,
            )));
        };
        if !call.belongs_to(&extend.principal) {
            return NOT_OWNER;
        }
        if call.stage != Stage::Running {
            return Some(Outcome::Worker(WorkerOutcome::Extend(ExtendOutcome::Ended)));
        }
        let of = |grant| {
            Operation::from(Extend {
                grant,
                ..extend.clone()
            })
        };
        match call.cover {
            Cover::Leader(grant) => self.tell_leader(of(grant)),
            Cover::Alone(grant) => drop(self.rules.settle_alone(self.now(), &of(grant))),
            // A grant that is yet to come lasts from then on.
            Cover::Block(_) | Cover::Nothing => {}
        }
        let lifetime = self.grant_lifetime();
        self.calls.keep(id, lifetime);
        let expires_in = micros(lifetime);
        Some(Outcome::Worker(WorkerOutcome::Extend(
            ExtendOutcome::Extended { expires_in },
        )))
    }
}

/// Tells the rules of a released call that the leader has granted, if the provider has counted it. Its worker was given
/// `admitted` at `answered`.
pub(super) fn complete(
    rules: &mut Branch,
    answered: Stamp,
    admitted: &Admitted,
    release: &Release,
) {
    let used = (admitted.charged.iter()).map(|(dimension, charged)| {
        (
            dimension.clone(),
            release.actual.get(dimension).unwrap_or(charged),
        )
    });
    if let CallOutcome::Ok | CallOutcome::Failed = release.outcome
        && let Ok(used) = Amounts::new(used.collect())
    {
        let start = Stamp::from_micros(answered.as_micros().saturating_add(admitted.start_in));
        rules.completed(start, admitted.reply_window, &used);
    }
}

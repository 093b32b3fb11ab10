//! Marks the thresholds that an account has passed in a fixed window, until a leader has delivered a notice of each.
//!
//! There is no queue of notices. A notice is due while its mark says so, and a new window drops all marks. A mark is armed
//! again when an operator takes the account back below its threshold. A refund to a call does not do that, or an account
//! near a threshold would give a notice for every call.

use super::balance::Balance;
use super::records::{AccountKey, AccountTerms, Mark, Review, Stage, Tracked, shared_account};
use super::table::{Account, Kept};
use super::{AccountRoute, Accounts, Caller};
use crate::collections::hash::sip128;
use crate::encoding::codec::{Canonical, encoded};
use crate::limits::SWEEP_PER_OPERATION_MAX;
use crate::planted::Bug;
use crate::types::time::Time;
use crate::types::units::Units;
use crate::{Notice, NoticeKey, Page, Policy, Rules, ScopedLimit, Threshold};

/// Who has changed an account.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangedBy {
    Calls,
    Operator,
}

impl Mark {
    /// True if the account is past the threshold. It counts as spent until it has more left than when it refused a call.
    fn is_passed(&self, balance: &Balance<'_>) -> bool {
        let (used, cap) = (balance.certain(), balance.gauge.raised_cap());
        match self.threshold {
            Threshold::Percent(percent) => {
                used > 0 && used.saturating_mul(100) >= cap.saturating_mul(percent.into())
            }
            Threshold::Below(units) => balance.after(used).saturating_sub_unsigned(units) < 0,
            Threshold::Spent => self.stage != Stage::Armed && balance.after(used) <= self.balance,
        }
    }

    /// The mark after a change of its account. `has_refused` says that the account has just kept a call out.
    fn after(mut self, balance: &Balance<'_>, by: ChangedBy, has_refused: bool) -> Mark {
        let is_passed =
            self.is_passed(balance) || (has_refused && self.threshold == Threshold::Spent);
        if self.stage == Stage::Armed && is_passed {
            (self.stage, self.balance) = (Stage::Due, balance.after(balance.certain()));
        } else if self.stage != Stage::Armed && !is_passed && by == ChangedBy::Operator {
            let step = (!Bug::NoticeIdReused.is_planted()).into();
            (self.stage, self.serial) = (Stage::Armed, self.serial.wrapping_add(step));
        }
        self
    }
}

/// One limit with notices, in one account.
struct Watched<'a> {
    tracked: &'a Tracked,
    limit: &'a ScopedLimit,
    kept: &'a Kept,
    terms: AccountTerms,
    balance: Balance<'a>,
}

impl Watched<'_> {
    fn marks(&self) -> &[Mark] {
        self.kept.marks(self.tracked, &self.balance.gauge)
    }

    fn marks_after(&self, by: ChangedBy, has_refused: bool) -> Vec<Mark> {
        let marks = self.limit.thresholds().map(|threshold| {
            let known = self.marks().iter().find(|it| it.threshold == threshold);
            let new = Mark {
                threshold,
                serial: 0,
                stage: Stage::Armed,
                balance: 0,
            };
            known.unwrap_or(&new).after(&self.balance, by, has_refused)
        });
        marks
            .filter(|it| it.stage != Stage::Armed || it.serial > 0)
            .collect()
    }

    /// The key of a mark's notice. No two passings of a threshold have the same.
    fn key(&self, secret: u128, account: AccountKey, mark: &Mark) -> NoticeKey {
        let bytes = encoded(Rules::V5, |out| {
            (
                (account, self.tracked.id),
                (self.kept.since, self.balance.gauge.window),
            )
                .put(out);
            (mark.threshold, mark.serial).put(out);
        });
        let id = sip128(secret, &bytes);
        NoticeKey { account, id }
    }
}

/// Methods that read.
impl Accounts {
    /// The limits with notices that have a counter in an account.
    fn watched<'a>(
        &'a self,
        now: Time,
        policy: &'a Policy,
        account: &'a Account,
    ) -> impl Iterator<Item = Watched<'a>> {
        let limits = self.setup.limits.iter().zip(&policy.scoped_limits);
        let limits = limits.filter(|(_, limit)| limit.gives_notices());
        limits.filter_map(move |(tracked, limit)| {
            let kept = account.kept(tracked.id)?;
            let terms = self.terms_in(policy, (tracked, limit), account)?;
            (!terms.is_suspended).then(|| Watched {
                tracked,
                limit,
                kept,
                terms,
                balance: tracked.balance(now, terms, Some(account)),
            })
        })
    }

    /// See [`State::notices`](crate::State::notices).
    pub(crate) fn notices(
        &self,
        now: Time,
        policy: &Policy,
        from: u128,
        most: usize,
    ) -> Page<Notice> {
        let mut keys = self.table.due().range(from..).copied();
        let accounts = keys.by_ref().take(most.max(1));
        let mut items = Vec::new();
        for (key, account) in accounts.filter_map(|key| Some((key, self.table.get(key)?))) {
            for it in self.watched(now, policy, account) {
                let is_wanted = |mark: &&Mark| it.limit.thresholds().any(|it| it == mark.threshold);
                let due = it.marks().iter().filter(|it| it.is_due()).filter(is_wanted);
                items.extend(due.map(|mark| Notice {
                    key: it.key(self.secret(), key, mark),
                    limit: it.limit.name.clone(),
                    dimension: it.limit.dimension.clone(),
                    tenant: account.names().map(|it| it.tenant.clone()),
                    value: account.names().and_then(|it| it.value.clone()),
                    threshold: mark.threshold,
                    used: it.balance.certain_with_debt(),
                    cap: it.balance.gauge.raised_cap(),
                    resets_in: it.balance.resets_at().map(|at| at.since(now)),
                }));
            }
        }
        let next = keys.next();
        Page { items, next }
    }

    /// True if some account may have a notice that is due.
    pub(crate) fn may_have_notices(&self) -> bool {
        self.table.is_watched() && !self.table.due().is_empty()
    }

    /// True while some accounts have not been compared with the thresholds of the policy in force.
    pub(crate) fn is_reviewing(&self) -> bool {
        self.setup.review.is_some()
    }
}

/// Methods that change marks.
impl Accounts {
    /// Replaces an account's marks in each limit for which `new` gives others.
    fn change_marks(
        &mut self,
        now: Time,
        policy: &Policy,
        key: AccountKey,
        new: impl Fn(&Watched<'_>) -> Vec<Mark>,
    ) {
        let account = self.table.get(key).into_iter();
        let changes = account
            .flat_map(|it| self.watched(now, policy, it))
            .filter_map(|it| {
                let marks = new(&it);
                (marks != it.marks()).then_some((it.tracked.id, it.terms, marks))
            });
        for (id, mut terms, marks) in Vec::from_iter(changes) {
            let tracked = self.setup.limits.iter_mut().find(|it| it.id == id);
            if let Some((tracked, kept)) = tracked.zip(self.table.kept_mut(key, id)) {
                tracked.roll(now);
                // Only a charge or an adjustment lets a tenant keep a raised cap of credit.
                terms.keeps_start &= !self.rules.undoes_rollbacks();
                let gauge = kept.advance(now, tracked, terms);
                *kept.marks_mut(&gauge) = marks;
            }
        }
        self.table.list_if_due(key);
    }

    /// Compares an account with its thresholds.
    pub(super) fn review(&mut self, now: Time, policy: &Policy, key: AccountKey, by: ChangedBy) {
        if self.table.is_watched() {
            self.change_marks(now, policy, key, |it| it.marks_after(by, false));
        }
    }

    /// Compares the accounts that calls have changed with their thresholds. Every operation ends with this.
    #[inline]
    pub(crate) fn review_changed(&mut self, now: Time, policy: &Policy) {
        while let Some(key) = self.table.next_changed() {
            self.review(now, policy, key, ChangedBy::Calls);
        }
    }

    /// Begins to compare all accounts with the thresholds of a new policy, if it can have moved them.
    pub(super) fn begin_review(&mut self, now: Time, (former, policy): (&Policy, &Policy)) {
        if !self.table.is_watched() {
            self.setup.review = None;
        } else if (&former.scoped_limits, &former.tiers) != (&policy.scoped_limits, &policy.tiers) {
            self.setup.review = Some(Review::default());
            let shared = self.setup.scopes.iter().filter(|it| it.each.is_none());
            for key in Vec::from_iter(shared.map(|it| shared_account(it.id))) {
                self.review(now, policy, key, ChangedBy::Operator);
            }
        }
    }

    /// Goes on with that for up to [`SWEEP_PER_OPERATION_MAX`] accounts. True if none are left.
    #[inline]
    pub(crate) fn continue_review(&mut self, now: Time, policy: &Policy) -> bool {
        (0..SWEEP_PER_OPERATION_MAX).any(|_| {
            let review = self.setup.review.take();
            let next =
                review.and_then(|it| self.table.by_tenant().after(it.last.as_ref()).cloned());
            if let Some((_, key)) = next {
                self.review(now, policy, key, ChangedBy::Operator);
                self.setup.review = Some(Review { last: next });
            }
            !self.is_reviewing()
        })
    }

    /// Marks each account on a route as spent that has no room for a call of these `units`, even if all running calls are
    /// refunded.
    pub(crate) fn note_refusal(
        &mut self,
        now: Time,
        caller: Caller<'_>,
        route: &AccountRoute,
        units: &Units,
    ) {
        if !self.table.is_watched() {
            return;
        }
        for stop in &route.stops {
            self.change_marks(now, caller.policy, stop.account, |it| {
                let (cost, left) = (
                    it.tracked.room_for(units),
                    it.balance.after(it.balance.certain()),
                );
                // A call that is larger than the whole cap says nothing about an account, unless its credit is low.
                let is_low = |low| left.saturating_sub_unsigned(low) < 0;
                let may_fit = cost <= it.balance.gauge.raised_cap()
                    || it.limit.notify_below.is_some_and(is_low);
                let is_spent = cost > 0 && left.saturating_sub_unsigned(cost) < 0;
                it.marks_after(ChangedBy::Calls, it.limit.enforce && may_fit && is_spent)
            });
        }
    }

    /// Notes that a notice was delivered. Does nothing if it has ceased to be due.
    pub(crate) fn note_delivery(&mut self, now: Time, policy: &Policy, notice: NoticeKey) {
        let secret = self.secret();
        self.change_marks(now, policy, notice.account, |it| {
            let mut marks = it.marks().to_vec();
            for mark in marks.iter_mut().filter(|it| it.is_due()) {
                if it.key(secret, notice.account, mark) == notice {
                    mark.stage = Stage::Delivered;
                }
            }
            marks
        });
    }
}

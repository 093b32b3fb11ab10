//! Read-only queries of a state.

use super::State;
use super::resolve::{Digester, admission_key, ask_of, check_admit, scoped_of};
use super::routed::RoutedAsk;
use crate::gate::Target;
use crate::lean::IntoTree as _;
use crate::types::time::Time;
use crate::{
    Admit, Booking, CalendarPeriod, DimensionName, Explanation, GrantId, LabelValue, Labels,
    LedgerPage, LedgerTotals, LimitName, Policy, PolicyVersion, PricingBasis, PriorityName, Quota,
    QuotaChange, Refusal, Report, Stamp, TargetName, TargetView, TenantCalls, TenantName,
    UnwakeInherited, WallTime,
};
use std::collections::{BTreeMap, BTreeSet};

impl State {
    /// Number of targets with a policy.
    pub fn target_count(&self) -> usize {
        self.targets.len().saturating_sub(self.deleted.len())
    }

    /// Number of targets, tenants, calls and grants that are remembered. The cost of [`State::digest`] and
    /// [`State::encode`] grows with it.
    pub fn record_count(&self) -> usize {
        let records = self.targets.iter().map(|(_, target)| target.record_count());
        records.fold(self.targets.len(), usize::saturating_add)
    }

    /// Names of all targets with a policy, in order.
    pub fn target_names(&self) -> impl Iterator<Item = &TargetName> {
        self.targets
            .iter()
            .filter(|(_, target)| target.has_policy())
            .map(|(name, _)| name)
    }

    /// The policy in force for a target.
    pub fn policy(&self, target: &TargetName) -> Option<&Policy> {
        self.targets.get(target)?.policies().in_force()
    }

    /// The [dimensions](Policy::dimensions) of a target's policy, without reading its prices.
    pub fn dimensions(&self, target: &TargetName) -> impl Iterator<Item = &DimensionName> {
        let target = self.targets.get(target).into_iter();
        target.flat_map(|it| it.dimensions().iter().map(|(_, name)| name))
    }

    /// The label `provider` of the call that has this live grant or open booking, under a policy with a provider.
    pub fn provider_of(&self, target: &TargetName, grant: GrantId) -> Option<&LabelValue> {
        self.targets.get(target)?.provider_of(grant)
    }

    /// The tenant of a grant; `None` unless that is live.
    pub fn tenant_of(&self, target: &TargetName, grant: GrantId) -> Option<&TenantName> {
        self.targets.get(target)?.tenant_of(grant)
    }

    /// True if any tenant but this one has a call at a target, or had one within
    /// [`TENANT_MEMORY`](crate::limits::TENANT_MEMORY).
    pub fn has_other_tenant(&self, target: &TargetName, tenant: &TenantName) -> bool {
        (self.targets.get(target)).is_some_and(|it| {
            it.fair_queue()
                .has_recent_other_than(tenant, self.now.into())
        })
    }

    /// What a leader prices the calls of a grant by; `None` unless it is live or its booking is open, under a policy with
    /// accounts.
    pub fn pricing_basis(&self, target: &TargetName, grant: GrantId) -> Option<PricingBasis<'_>> {
        self.targets.get(target)?.pricing_basis(grant)
    }

    /// The policy by which a leader prices a reported call: that of the grant or the estimate which the report settles, or else
    /// the one in force. `None` if there is neither.
    pub fn policy_of_report(&self, report: &Report) -> Option<&Policy> {
        let key = admission_key(self.secret(), &report.tenant, &report.admission_id);
        (self.targets.get(&report.target)?).policy_of_report(key, report)
    }

    /// All that the last log entry has booked, in order, with the calls whose grants have expired. Empty under rules that
    /// do not [correct bookings](crate::Rules::corrects_bookings).
    pub fn bookings(&self) -> &[(TargetName, Booking)] {
        &self.booked.0
    }

    /// The totals of a target's [bookings](State::bookings); `None` if it is not [remembered](State::remembers).
    pub fn ledger_totals(&self, target: &TargetName) -> Option<LedgerTotals> {
        Some(self.targets.get(target)?.books().ledger.totals())
    }

    /// From when a [tick](crate::SystemOperation::Tick) may book an expired grant, close a booking, or compare accounts with
    /// new thresholds. Linear in the number of targets.
    pub fn next_booking_at(&self) -> Option<Stamp> {
        let times = self.targets.iter().filter_map(|it| it.1.next_booking_at());
        let at = times.min().filter(|_| self.rules.corrects_bookings())?;
        Some(Stamp::from_micros(at.since(Time::ZERO)))
    }

    /// True if [that time](State::next_booking_at) has come.
    pub fn is_booking_due(&self, now: Stamp) -> bool {
        self.next_booking_at().is_some_and(|at| at <= now)
    }

    /// True if a target has a policy, or had one whose use still counts.
    pub fn remembers(&self, target: &TargetName) -> bool {
        self.targets.get(target).is_some()
    }

    /// True if this attempt of the call with this id was reported, or booked at an estimate, and that is still remembered.
    /// A call that is booked as running has not ended for as long as a grant of it would live.
    pub fn has_ended(
        &self,
        target: &TargetName,
        tenant: &TenantName,
        id: &[u8],
        attempt: u64,
    ) -> bool {
        let key = admission_key(self.secret(), tenant, id);
        let bookings = self.targets.get(target).map(|it| &it.books().bookings);
        bookings.is_some_and(|it| it.has_ended(self.now.into(), key, attempt))
    }

    /// True if this attempt of the call with this id is booked as running, and [has not ended](State::has_ended).
    pub fn is_running(
        &self,
        target: &TargetName,
        tenant: &TenantName,
        id: &[u8],
        attempt: u64,
    ) -> bool {
        let key = admission_key(self.secret(), tenant, id);
        let bookings = self.targets.get(target).map(|it| &it.books().bookings);
        bookings.is_some_and(|it| it.running(self.now.into(), key, attempt).is_some())
    }

    /// True if the call with this id has a place in the queue, or a grant that is live or still remembered.
    pub fn is_under_way(&self, target: &TargetName, tenant: &TenantName, id: &[u8]) -> bool {
        let key = admission_key(self.secret(), tenant, id);
        let target = self.targets.get(target);
        target.is_some_and(|target| target.calls().is_under_way(key))
    }

    /// One target at `now`, which may be later than the last stamp; `None` if it has no policy.
    pub fn view(&self, target: &TargetName, now: Stamp) -> Option<TargetView> {
        let now = self.now.max(now).into();
        self.targets.get(target)?.view(target, now, Policy::clone)
    }

    /// Like [`State::view`], but without a copy of the policy, which can be far larger than the rest.
    pub fn borrowed_view(&self, target: &TargetName, now: Stamp) -> Option<TargetView<&Policy>> {
        let now = self.now.max(now).into();
        self.targets.get(target)?.view(target, now, |policy| policy)
    }

    /// The calls of each tenant that has lately asked a target, or of `only` one, by tenant and priority. Linear in the
    /// number of the target's tenants in either case.
    pub fn tenant_calls(
        &self,
        target: &TargetName,
        only: Option<&TenantName>,
    ) -> BTreeMap<(&TenantName, &PriorityName), TenantCalls> {
        let target = self.targets.get(target);
        target.map_or_else(BTreeMap::new, |target| {
            target.fair_queue().tenant_calls(only)
        })
    }

    /// Tickets whose earliest start is near: if their callers asked at `now`, the calls would probably start within the
    /// policy's horizon. In queue order, at most `most`; then as many of calls that have moved to another upstream,
    /// and those of calls that were just shed.
    ///
    /// This is a hint for waking waiters. It changes nothing, and nothing depends on when or how often it is
    /// called.
    pub fn near(&self, target: &TargetName, now: Stamp, most: usize) -> Vec<u64> {
        let now = self.now.max(now).into();
        self.targets
            .get(target)
            .map_or_else(Vec::new, |target| target.near(now, most))
    }

    /// What a leader has yet to propose for the tickets that it has inherited, if its term began after `until`: the operation for
    /// the first target that needs one, by name and not before `from`. Linear in the number of tickets.
    pub fn next_unwake(&self, until: Stamp, from: Option<&TargetName>) -> Option<UnwakeInherited> {
        if !self.rules.unwakes_inherited_tickets() {
            return None;
        }
        let mut targets = self
            .targets
            .iter()
            .filter(|(name, target)| Some(*name) >= from && target.has_policy());
        let (name, _) =
            targets.find(|(_, it)| it.inherited(self.now.into(), until.into()).next().is_some())?;
        let target = name.clone();
        Some(UnwakeInherited { target, until })
    }

    /// The policy in force and up to [`FORMER_POLICIES_MAX`](crate::limits::FORMER_POLICIES_MAX) earlier
    /// ones, newest first, with their ages at `now`; `None` if the target has no policy.
    pub fn versions(&self, target: &TargetName, now: Stamp) -> Option<Vec<PolicyVersion>> {
        let now = self.now.max(now).into();
        self.targets.get(target)?.policies().versions(now)
    }

    /// What a tenant has left at `now`; `None` if the target has no policy. `labels` select its accounts in limits for
    /// each value of a label. Limits whose `only` excludes a given label or `priority` are left out.
    pub fn quota(
        &self,
        target: &TargetName,
        tenant: &TenantName,
        priority: Option<&PriorityName>,
        labels: &Labels,
        now: Stamp,
    ) -> Option<Quota> {
        self.targets
            .get(target)?
            .quota(self.now.max(now).into(), tenant, priority, labels)
    }

    /// Like [`State::quota`], with what is [held](crate::HeldUse) in the tenant's own accounts. It reads up to
    /// [`HELD_BOOKINGS_MAX`](crate::limits::HELD_BOOKINGS_MAX) bookings, which is too much for the path of a call.
    pub fn quota_with_held(
        &self,
        target: &TargetName,
        tenant: &TenantName,
        priority: Option<&PriorityName>,
        labels: &Labels,
        now: Stamp,
    ) -> Option<Quota> {
        let mut quota = self.quota(target, tenant, priority, labels, now)?;
        let (target, now) = (self.targets.get(target)?, self.now.max(now).into());
        target.tell_held(now, (tenant, labels), &mut quota);
        Some(quota)
    }

    /// What putting a valid `policy` at `now` would do to the quotas of a target; empty if it has no policy, or the rules do not
    /// [inherit from predecessors](crate::Rules::inherits_from_predecessors). It sorts all accounts for each quota that changes.
    pub fn quota_changes(
        &self,
        target: &TargetName,
        policy: &Policy,
        now: Stamp,
    ) -> Vec<QuotaChange> {
        let target = (self.targets.get(target)).filter(|_| self.rules.inherits_from_predecessors());
        let changes = target.and_then(|target| {
            let policies = (target.policies().in_force()?, policy);
            Some((target.accounts()).quota_changes(self.now.max(now).into(), policies))
        });
        changes.unwrap_or_default()
    }

    /// The first limit of credit that putting a valid `policy` would lose, unless the put says that it may.
    pub fn lost_credit(&self, target: &TargetName, policy: &Policy) -> Option<LimitName> {
        self.lost_credits(target, policy).into_iter().next()
    }

    /// Like [`State::lost_credit`], but all such limits.
    pub fn lost_credits(&self, target: &TargetName, policy: &Policy) -> Vec<LimitName> {
        let lost = self.targets.get(target).and_then(|target| {
            let policies = (target.policies().in_force()?, policy);
            Some(target.accounts().lost_credit(self.now.into(), policies))
        });
        lost.unwrap_or_default()
    }

    /// Up to `most` rows of a target's ledger, `from` 0 or from the `next` of an earlier page. `None` if the target is
    /// not [remembered](State::remembers); a deleted one is until its ledger has been taken.
    pub fn ledger(&self, target: &TargetName, from: u128, most: usize) -> Option<LedgerPage> {
        Some(self.targets.get(target)?.books().ledger.page(from, most))
    }

    /// The periods that a [`Calendar`](crate::Calendar) has to have; `None` if no target has a fixed window, or keeps
    /// one for a rollback. Linear in the number of targets.
    pub fn calendar_periods(&self) -> Option<BTreeSet<CalendarPeriod>> {
        let targets = self.targets.iter().map(|(_, target)| target);
        let mut targets = targets
            .filter(|it| it.accounts().needs_calendar())
            .peekable();
        if targets.peek().is_none() {
            let mut all = self.targets.iter().map(|(_, target)| target.accounts());
            return all
                .any(|it| it.may_need_calendar(self.now.into()))
                .then(BTreeSet::new);
        }
        let periods = |it: &Target| {
            it.accounts()
                .calendar_periods(it.policies().settings(), None)
        };
        Some(targets.flat_map(periods).into_tree())
    }

    /// The wall time at `now` by the last calendar, carried on by cluster time; `None` before the first. It is behind by
    /// the time for which the shard was down since.
    pub fn wall_time(&self, now: Stamp) -> Option<WallTime> {
        let (at, calendar) = self.calendar.as_ref()?;
        Some(calendar.wall.saturating_add(Time::from(now).since(*at)))
    }

    /// True if a fixed window does not know when it ends, so that a calendar is due at once. Linear in the number of
    /// targets.
    pub fn lacks_calendar(&self) -> bool {
        self.targets
            .iter()
            .any(|(_, target)| target.accounts().lacks_calendar(self.now.into()))
    }

    /// True if any call has a slot, so that the log has to [tick](crate::SystemOperation::Tick). Linear in the number of
    /// targets.
    pub fn holds_slots(&self) -> bool {
        self.targets
            .iter()
            .any(|(_, target)| target.accounts().has_leases())
    }

    /// Explains the answer that an ask would get, as of the last stamp. Expired tickets that were not swept
    /// yet may still count.
    ///
    /// # Errors
    /// The refusal that the ask itself would get.
    pub fn explain(&self, admit: &Admit) -> Result<Explanation, Refusal> {
        check_admit(admit)?;
        let target = self.targets.get(&admit.target);
        let target = target
            .filter(|target| target.has_policy())
            .ok_or(Refusal::TargetUnknown)?;
        let secret = self.secret();
        let digests = Digester::new(secret).of_ask(admit).under(self.rules);
        let waiting = target.calls().labels_of(digests.admission);
        let labels = waiting.unwrap_or(&admit.labels);
        let routing = match waiting {
            Some(_) => target
                .calls()
                .routed_of(digests.admission)
                .map(|it| &it.routing),
            None => admit.routing.as_deref(),
        };
        if let Some(routing) = routing {
            let routed = RoutedAsk {
                admit,
                routing,
                secret,
                digests,
            };
            return routed.explain(target, self.now.into(), labels);
        }
        let scoped = scoped_of(target, admit, labels)?;
        let ask = ask_of(target, secret, digests, admit, scoped.as_ref())?;
        Ok(target.planner().explain(self.now.into(), &ask))
    }
}

//! What a replay needs of the target's real state.

use crate::Demand;
use std::collections::BTreeMap;
use std::ops::Range;
use weir_admission::lean::{IntoTree as _, Tree as _};
use weir_admission::limits::CALENDAR_ENDS;
use weir_admission::{
    CalendarPeriod, LabelValue, LimitName, Policy, ProviderAccount, Rules, Stamp, State,
    TargetName, TenantName, Terms, ValueCap, WallTime,
};

/// The next boundaries of a period after a time; `None` if its zone is unknown.
pub type CalendarEnds = fn(&CalendarPeriod, WallTime) -> Option<[WallTime; CALENDAR_ENDS]>;

/// One account of a limit. Both parts are `None` for a shared one.
pub(crate) type AccountKey = (Option<TenantName>, Option<LabelValue>);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Use {
    pub(crate) used: u64,
    pub(crate) cap: u64,
}

/// A target at the end of its recording.
#[derive(Debug)]
pub struct Present {
    pub(crate) target: TargetName,
    pub(crate) version: u64,
    pub(crate) policy: Policy,
    pub(crate) rules: Rules,
    pub(crate) wall: WallTime,
    pub(crate) ends: CalendarEnds,
    pub(crate) provider_accounts: Vec<ProviderAccount>,
    pub(crate) accounts: BTreeMap<LimitName, BTreeMap<AccountKey, Use>>,
    pub(crate) terms: BTreeMap<TenantName, Terms>,
    /// The caps of single members, for each tenant that has been read.
    pub(crate) value_caps: BTreeMap<TenantName, Vec<ValueCap>>,
    /// True if tenants differ in more than their calls.
    pub(crate) has_tenants: bool,
    /// True if the target, one of its limits or one of its models is on hold.
    pub(crate) is_held: bool,
    now: Stamp,
}

impl Present {
    /// A target at `now`, when the node's clock shows `wall`; `None` if it has no policy.
    pub fn read(
        state: &State,
        target: &TargetName,
        (now, wall): (Stamp, WallTime),
        ends: CalendarEnds,
    ) -> Option<Present> {
        let view = state.view(target, now)?;
        let plain = view
            .limits
            .iter()
            .map(|it| (&it.name, Some(it.used), it.cap));
        let scoped = view
            .accounts
            .limits
            .iter()
            .map(|it| (&it.name, it.used, it.cap));
        let accounts = plain.chain(scoped).map(|(name, used, cap)| {
            let shared = used.map(|used| ((None, None), Use { used, cap }));
            (name.clone(), BTreeMap::of(shared))
        });
        let limits = || view.policy.scoped_limits.iter();
        let has_each = limits().any(|it| it.each.is_some());
        // Without a fixed window, the shard's last calendar may be very old.
        let has_windows = view.accounts.limits.iter().any(|it| it.resets_in.is_some());
        let own_wall = state.wall_time(now).filter(|_| has_windows);
        let is_held = view.held_for > 0
            || view.accounts.limits.iter().any(|it| it.held_for > 0)
            || view.provider_accounts.iter().any(|it| it.held_for > 0);
        Some(Present {
            is_held,
            target: target.clone(),
            version: view.version,
            rules: state.rules(),
            wall: own_wall.unwrap_or(wall),
            ends,
            accounts: accounts.into_tree(),
            terms: BTreeMap::new(),
            value_caps: BTreeMap::new(),
            has_tenants: has_each || view.accounts.tenants_with_terms > 0,
            provider_accounts: view.provider_accounts,
            policy: view.policy,
            now,
        })
    }

    /// The version of the target's policy.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Reads the terms and the accounts of some of a demand's [callers](Demand::callers_to_read).
    pub fn read_accounts(&mut self, state: &State, demand: &Demand, callers: Range<usize>) {
        let callers = demand.busiest.get(callers).filter(|_| self.has_tenants);
        for caller in callers.into_iter().flatten().map(|it| &demand.callers[*it]) {
            let (tenant, priority) = (&caller.tenant, Some(&caller.priority));
            let quota = state.quota(&self.target, tenant, priority, &caller.labels, self.now);
            let Some(quota) = quota else { return };
            if quota.terms != Terms::default() {
                self.terms.insert(tenant.clone(), quota.terms);
            }
            let read = || state.value_caps(&self.target, tenant).unwrap_or_default();
            self.value_caps.entry(tenant.clone()).or_insert_with(read);
            for left in quota
                .limits
                .into_iter()
                .filter(|it| it.extent.each.is_some())
            {
                let (used, cap) = (left.used, left.cap);
                let accounts = self.accounts.entry(left.name).or_default();
                accounts.insert((Some(tenant.clone()), left.value), Use { used, cap });
            }
        }
    }
}

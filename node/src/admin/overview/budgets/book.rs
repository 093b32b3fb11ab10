//! The accounts of one budget that have use, ready to be counted and to give the most urgent first.

use super::forecast::Progress;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_admission::{LabelValue, LimitName, Micros, Stamp, TenantName};

/// One account with use. Amounts are in micro-USD.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BudgetAccount {
    /// `None` if tenants share it.
    pub(super) tenant: Option<TenantName>,
    pub(super) value: Option<LabelValue>,
    pub(super) cap: u64,
    pub(super) used: u64,
    pub(super) forecast: u64,
    /// `None` if it lasts until the reset, and [`Stamp::ZERO`] if it is used up.
    runs_out_at: Option<Stamp>,
}

impl BudgetAccount {
    /// `None` if it is not at risk. Only one that was seen to be used up has 0.
    pub(super) fn runs_out_in(&self, now: Stamp) -> Option<Micros> {
        let at = self.runs_out_at?.as_micros();
        Some(at.saturating_sub(now.as_micros()).max(at.min(1)))
    }
}

/// One window of one limit.
#[derive(Clone)]
pub(super) struct Heading {
    pub(super) limit: LimitName,
    pub(super) enforce: bool,
    /// How far the window had got `at` that time.
    pub(super) progress: Progress,
    pub(super) at: Stamp,
}

impl Heading {
    pub(super) fn resets_at(&self) -> Stamp {
        self.at.after(self.progress.resets_in)
    }

    /// An account in it; `None` without use.
    pub(super) fn account(
        &self,
        (tenant, value): (Option<&TenantName>, Option<&LabelValue>),
        used: u64,
        cap: u64,
    ) -> Option<BudgetAccount> {
        let forecast = self.progress.forecast(used, cap)?;
        let at = |time| {
            if time == 0 {
                Stamp::ZERO
            } else {
                self.at.after(time)
            }
        };
        Some(BudgetAccount {
            tenant: tenant.cloned(),
            value: value.cloned(),
            cap,
            used,
            forecast: forecast.total,
            runs_out_at: forecast.runs_out_in.map(at),
        })
    }
}

/// The accounts of a budget. Cloning copies only its amendments.
#[derive(Clone)]
pub(in crate::admin::overview) struct Book {
    pub(super) heading: Heading,
    /// By tenant and value.
    accounts: Arc<[BudgetAccount]>,
    /// The positions of those at risk, by when they run out.
    urgent: Arc<[usize]>,
    /// Replaces the accounts of the tenants whose terms have changed since.
    amended: BTreeMap<TenantName, Vec<BudgetAccount>>,
    /// With the amendments.
    counts: Counts,
}

/// Numbers of accounts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) in_use: u64,
    pub(super) at_risk: u64,
}

impl Counts {
    pub(super) fn of<'a>(accounts: impl IntoIterator<Item = &'a BudgetAccount>) -> Counts {
        let mut counts = Counts::default();
        for account in accounts {
            counts.in_use += 1;
            counts.at_risk += u64::from(account.runs_out_at.is_some());
        }
        counts
    }
}

impl Book {
    pub(super) fn new(heading: Heading, mut accounts: Vec<BudgetAccount>) -> Book {
        accounts.sort_unstable();
        let all = accounts.iter().enumerate();
        let mut urgent = Vec::from_iter(all.filter_map(|(at, it)| Some((it.runs_out_at?, at))));
        urgent.sort_unstable();
        Book {
            heading,
            counts: Counts::of(&accounts),
            accounts: accounts.into(),
            urgent: urgent.into_iter().map(|(_, at)| at).collect(),
            amended: BTreeMap::new(),
        }
    }

    pub(super) fn counts(&self) -> Counts {
        self.counts
    }

    /// The number of tenants that were amended.
    pub(super) fn amendments(&self) -> usize {
        self.amended.len()
    }

    /// The accounts of one tenant.
    pub(super) fn of(&self, tenant: &TenantName) -> &[BudgetAccount] {
        let owner = Some(tenant);
        let from = (self.accounts).partition_point(|it| it.tenant.as_ref() < owner);
        let to = (self.accounts).partition_point(|it| it.tenant.as_ref() <= owner);
        let amended = self.amended.get(tenant).map(Vec::as_slice);
        amended.or(self.accounts.get(from..to)).unwrap_or_default()
    }

    /// Replaces them.
    pub(super) fn amend(&mut self, tenant: &TenantName, accounts: Vec<BudgetAccount>) {
        let (old, new) = (Counts::of(self.of(tenant)), Counts::of(&accounts));
        self.counts = Counts {
            in_use: self.counts.in_use + new.in_use - old.in_use,
            at_risk: self.counts.at_risk + new.at_risk - old.at_risk,
        };
        self.amended.insert(tenant.clone(), accounts);
    }

    /// All accounts, in no order.
    pub(super) fn all(&self) -> impl Iterator<Item = &BudgetAccount> {
        let kept = self.accounts.iter().filter(|it| self.is_kept(it));
        kept.chain(self.amended())
    }

    /// Those at risk that were not amended, by when they run out and then by name.
    pub(super) fn urgent(&self) -> impl Iterator<Item = &BudgetAccount> {
        let urgent = self.urgent.iter().filter_map(|at| self.accounts.get(*at));
        urgent.filter(|it| self.is_kept(it))
    }

    /// Those that were amended, in no order.
    pub(super) fn amended(&self) -> impl Iterator<Item = &BudgetAccount> {
        self.amended.values().flatten()
    }

    fn is_kept(&self, account: &BudgetAccount) -> bool {
        let tenant = account.tenant.as_ref();
        tenant.is_none_or(|it| !self.amended.contains_key(it))
    }
}

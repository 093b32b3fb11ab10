//! Finds the accounts with use in a target's budgets.
//!
//! The rules store accounts under digests, from which their owners cannot be read. So the survey looks up every likely
//! owner: each tenant in the ledger, with each value of the priced label that it has used, and each tenant that has
//! lately asked.

use super::book::{Book, BudgetAccount, Heading};
use super::forecast::{Progress, is_budget};
use crate::admin::overview::aside;
use crate::admin::overview::pass::{Pass, work_of_quota, work_of_view};
use crate::admin::overview::subject::Subject;
use crate::limits::{
    ACCOUNTS_PAUSE_FACTOR, LISTED_TENANTS_MAX, SUMMARY_CHANGES_MAX, WORK_PER_LIMIT, WORK_PER_NAME,
    WORK_PER_TARGET, WORK_PER_TENANT,
};
use foldhash::fast::FixedState;
use std::collections::{BTreeSet, HashSet};
use weir_admission::limits::LEDGER_PAGE_MAX;
use weir_admission::{
    LabelName, LabelValue, Labels, Micros, Policy, PolicyVersion, ScopedLimit, ScopedUse, Stamp,
    State, TargetName, TenantName,
};

/// Selects the kind of cached shard summary that forecasts budgets. For each target it keeps one [`Book`] of accounts
/// for each limit on money with a fixed window.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::admin::overview) struct Budgets;

impl Subject for Budgets {
    type Entry = Vec<Book>;

    const PAUSE_FACTOR: u64 = ACCOUNTS_PAUSE_FACTOR;

    async fn look(
        &self,
        pass: &mut Pass,
        name: &TargetName,
        _: Option<&Vec<Book>>,
    ) -> Option<Vec<Book>> {
        let begin = |state: &State, now, work: &mut u64| Survey::begin(state, name, now, work);
        let mut survey = pass.read(begin).await?;
        if survey.has_owners {
            survey.visit_owners(pass).await;
        }
        let pages = survey.pages;
        let count = pages.iter().map(|(_, accounts)| accounts.len()).sum();
        let bind = move || Vec::from_iter(pages.into_iter().map(|it| Book::new(it.0, it.1)));
        aside(pass.shards().groups(), count, bind).await.ok()
    }

    fn concerns(&self, _: &TenantName) -> bool {
        true
    }

    async fn amend(
        &self,
        pass: &mut Pass,
        name: &TargetName,
        before: Option<&Vec<Book>>,
        tenants: &BTreeSet<TenantName>,
    ) -> Option<Vec<Book>> {
        let mut books = before?.clone();
        for tenant in tenants {
            if books
                .iter()
                .any(|it| it.amendments() >= SUMMARY_CHANGES_MAX)
            {
                break;
            }
            // An operator's update cannot add use, so it is enough to read again the accounts that the tenant already
            // has.
            let accounts = books.iter().flat_map(|it| it.of(tenant));
            let values = BTreeSet::from_iter(accounts.map(|it| it.value.clone()));
            let mut pages = Vec::from_iter(books.iter().map(|it| (it.heading.clone(), Vec::new())));
            for value in &values {
                visit(pass, name, (tenant, value.as_ref()), &mut pages).await;
            }
            for (book, (_, accounts)) in books.iter_mut().zip(pages) {
                if !book.of(tenant).is_empty() {
                    book.amend(tenant, accounts);
                }
            }
        }
        Some(books)
    }
}

/// One budget (a limit on money) while its accounts are collected: its name and window, and the accounts with use that
/// were found so far.
type Page = (Heading, Vec<BudgetAccount>);

/// The state of the search for those accounts of one target's budgets (limits on money) that have use: what was found
/// so far, and which owners have to be looked up.
struct Survey<'a> {
    name: &'a TargetName,
    pages: Vec<Page>,
    /// True if some budget counts separately for each tenant or label value (its `each`), so that single tenants have
    /// to be looked up.
    has_owners: bool,
    /// True if some budget has an account for each value of the label by which the policy sets prices.
    has_values: bool,
    /// True if the ledger (the record of each tenant's spend) is taken to name all tenants, as long as no operator has
    /// taken spend out of it. That is so if the target has prices and more than [`LISTED_TENANTS_MAX`] tenants, and the
    /// ledger holds no call for whose tenant it lacked a row.
    trusts_ledger: bool,
}

impl<'a> Survey<'a> {
    /// Begins the survey of a target's budgets (limits on money): lists them, reads the accounts that all tenants
    /// share, and adds the estimated nanoseconds for that to `work`. `None` if the target has no budget or no account,
    /// or the shard does not know the wall time yet.
    fn begin(state: &State, name: &'a TargetName, now: Stamp, work: &mut u64) -> Option<Self> {
        *work += WORK_PER_NAME;
        let policy = state.policy(name)?;
        policy.scoped_limits.iter().find(|it| is_budget(it))?;
        let view = state.borrowed_view(name, now)?;
        *work += work_of_view(&view);
        let wall = state
            .wall_time(now)
            .filter(|_| view.accounts.accounts > 0)?;
        let versions = state.versions(name, now)?;
        *work += versions
            .iter()
            .map(|it| work_of_copy(&it.policy))
            .sum::<u64>();
        let limits = policy.scoped_limits.iter().zip(&view.accounts.limits);
        let page = |(limit, of): (&ScopedLimit, &ScopedUse)| {
            *work += WORK_PER_TARGET;
            let heading = Heading {
                limit: limit.name.clone(),
                enforce: limit.enforce,
                progress: Progress::of(limit, wall, of.resets_in?, age(limit, &versions))?,
                at: now,
            };
            let shared = of
                .used
                .and_then(|used| heading.account((None, None), used, of.cap));
            Some((heading, Vec::from_iter(shared)))
        };
        let budgets = || policy.scoped_limits.iter().filter(|it| is_budget(it));
        let mut each = budgets().filter_map(|it| it.each.as_ref()).peekable();
        Some(Survey {
            name,
            pages: limits
                .filter(|it| is_budget(it.0))
                .filter_map(page)
                .collect(),
            has_owners: each.peek().is_some(),
            has_values: each.any(|it| policy.prices.contains_key(it)),
            trusts_ledger: view.tenants > LISTED_TENANTS_MAX
                && !policy.prices.is_empty()
                && view.accounts.ledger_overflow_calls == 0,
        })
    }

    async fn visit_owners(&mut self, pass: &mut Pass) {
        let (name, mut seen) = (self.name, HashSet::with_hasher(FixedState::default()));
        let (mut next, mut is_taken) = (Some(0), false);
        while let Some(from) = next {
            let read = |state: &State, _, work: &mut u64| {
                let page = state.ledger(name, from, LEDGER_PAGE_MAX)?;
                *work += WORK_PER_NAME * page.rows.len() as u64;
                Some(page)
            };
            let Some(page) = pass.read(read).await else {
                return;
            };
            (next, is_taken) = (page.next, page.takes > 0);
            for row in page.rows {
                let Some(tenant) = row.tenant else { continue };
                if let Some(value) = row.value.filter(|_| self.has_values) {
                    visit(pass, name, (&tenant, Some(&value)), &mut self.pages).await;
                }
                if seen.insert(tenant.clone()) {
                    visit(pass, name, (&tenant, None), &mut self.pages).await;
                }
            }
        }
        if self.trusts_ledger && !is_taken {
            return;
        }
        let read = |state: &State, _, work: &mut u64| {
            let calls = state.tenant_calls(name, None);
            *work += WORK_PER_NAME * calls.len() as u64;
            Vec::from_iter(calls.into_keys().map(|(tenant, _)| tenant.clone()))
        };
        for tenant in pass.read(read).await {
            if seen.insert(tenant.clone()) {
                visit(pass, name, (&tenant, None), &mut self.pages).await;
            }
        }
    }
}

/// Reads one tenant's quota at the target `name`, and adds each of its accounts with use to the entry of that budget in
/// `pages`. With a `value` of the label by which prices are set, such as a model, it adds the accounts for that value,
/// and without one the accounts for the whole tenant.
async fn visit(
    pass: &mut Pass,
    name: &TargetName,
    (tenant, value): (&TenantName, Option<&LabelValue>),
    pages: &mut [Page],
) {
    let read = |state: &State, now, work: &mut u64| {
        let policy = state.policy(name)?;
        *work += work_of_quota(policy) + WORK_PER_NAME;
        let label: Option<(&LabelName, _)> = policy.prices.keys().next().zip(value);
        let labels = Labels::new(Vec::from_iter(label.map(|it| (it.0.clone(), it.1.clone()))))?;
        state.quota(name, tenant, None, &labels, now)
    };
    let limits = pass.read(read).await.into_iter().flat_map(|it| it.limits);
    for left in limits.filter(|it| it.extent.each.is_some() && it.value.as_ref() == value) {
        if let Some((heading, accounts)) = pages.iter_mut().find(|it| it.0.limit == left.name) {
            accounts.extend(heading.account((Some(tenant), value), left.used, left.cap));
        }
    }
}

/// How long a budget has been counting: the age of the oldest version of the policy that had a budget with the same
/// period and the same kind of owner (`each`). `versions` are the remembered ones, newest first. `None` if the budget
/// may be older than all of them.
fn age(limit: &ScopedLimit, versions: &[PolicyVersion]) -> Option<Micros> {
    // Ignore the name and the cap, because a limit keeps its use when those change.
    let is_alike = |it: &ScopedLimit| {
        let period = (it.per, it.calendar, &it.zone) == (limit.per, limit.calendar, &limit.zone);
        is_budget(it) && it.each == limit.each && period
    };
    let has_it = |it: &&PolicyVersion| it.policy.scoped_limits.iter().any(is_alike);
    let first = versions.iter().rfind(has_it)?;
    (first.version == 1 || first.version > versions.last()?.version).then_some(first.age)
}

fn work_of_copy(policy: &Policy) -> u64 {
    let caps = policy.scoped_limits.iter().map(|it| it.caps.len());
    let tiers = policy.tiers.values().map(BTreeSet::len);
    let names = policy.tenant_weights.len() + caps.chain(tiers).sum::<usize>();
    let prices: usize = policy.prices.values().map(|it| it.len()).sum();
    work_of_quota(policy) + WORK_PER_TENANT * names as u64 + WORK_PER_LIMIT * prices as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_admission::{CalendarUnit, DimensionName, LimitName, Principal, ScopedKind};

    fn budget(name: &str, unit: CalendarUnit) -> ScopedLimit {
        let dimension = DimensionName::new("micro_usd").unwrap();
        ScopedLimit {
            kind: ScopedKind::Fixed,
            calendar: Some(unit),
            ..ScopedLimit::new(LimitName::new(name).unwrap(), dimension, 1)
        }
    }

    #[test]
    fn a_limit_is_as_old_as_the_first_version_that_counted_alike() {
        let (month, day) = (CalendarUnit::Month, CalendarUnit::Day);
        for (remembered, expected) in [
            (vec![(2, month), (1, month)], Some(99)),
            (vec![(3, month), (2, month), (1, day)], Some(98)),
            // Version 2 lacked the monthly budget, but its use was kept, so its age is that of version 1.
            (vec![(3, month), (2, day), (1, month)], Some(99)),
            (vec![(21, month), (20, day)], Some(79)),
            (vec![(21, month), (20, month)], None),
        ] {
            let version = |(version, unit)| PolicyVersion {
                version,
                put_by: Principal::new("ops").unwrap(),
                age: 100 - version,
                policy: Policy {
                    scoped_limits: vec![budget(&format!("renamed-{version}"), unit)],
                    ..Policy::default()
                },
            };
            let versions = Vec::from_iter(remembered.into_iter().map(version));
            assert_eq!(age(&budget("now", month), &versions), expected);
        }
    }
}

//! Finds the accounts with use in a target's budgets, by going through its tenants and their members in short steps.

use super::book::{Book, BudgetAccount, Heading};
use super::forecast::{Progress, is_budget};
use super::unnamed::Unnamed;
use crate::admin::overview::aside;
use crate::admin::overview::pass::{Pass, work_of_quota, work_of_view};
use crate::admin::overview::subject::Subject;
use crate::limits::{
    ACCOUNTS_PAUSE_FACTOR, SUMMARY_CHANGES_MAX, SURVEY_STEP, WORK_PER_LIMIT, WORK_PER_NAME,
    WORK_PER_TARGET, WORK_PER_TENANT,
};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::Tree as _;
use weir_admission::{
    LimitLeft, LimitName, Micros, Policy, PolicyVersion, ScopedLimit, Stamp, State, TargetName,
    TenantName, WallTime,
};

/// Selects the kind of cached shard summary that forecasts budgets. For each target it keeps one [`Book`] of accounts
/// for each limit on money with a fixed window, and for each billing day in such a limit.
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
        if survey.budgets.iter().any(|it| it.limit.each.is_some()) {
            survey.visit_tenants(pass).await;
            if let Some(unnamed) = survey.unnamed {
                unnamed.visit_owners(&mut survey, pass).await;
            }
        }
        let (pages, groups) = (survey.pages, pass.shards().groups());
        let parts = pages.values().flat_map(|it| &it.parts);
        let (count, threads) = (parts.map(Vec::len).sum(), groups.host().threads.clone());
        let bind = move || {
            let pages = pages.into_values().map(Page::into_accounts);
            Vec::from_iter(pages.map(|it| Book::new(it.0, it.1, threads.clone())))
        };
        aside(groups, count, bind).await.ok()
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
        let begin = |state: &State, now, work: &mut u64| Survey::begin(state, name, now, work);
        let mut survey = pass.read(begin).await?;
        let mut books = before.cloned().unwrap_or_default();
        let threads = pass.shards().groups().host().threads.clone();
        // A charge or a refund also changes what all tenants share. So far, the survey has only those accounts.
        for (heading, accounts) in survey.take_pages() {
            books.retain(|it| it.heading.limit != heading.limit);
            books.push(Book::new(heading, accounts, threads.clone()));
        }
        for tenant in tenants {
            if (books.iter()).any(|it| it.amendments() >= SUMMARY_CHANGES_MAX) {
                break;
            }
            survey.visit(pass, tenant).await;
            if let Some(unnamed) = survey.unnamed {
                let accounts = books.iter().flat_map(|it| it.of(tenant));
                let values = BTreeSet::of(accounts.filter_map(|it| it.value.clone()));
                unnamed
                    .visit_values(&mut survey, pass, tenant, &values)
                    .await;
            }
            // With another billing day, its accounts belong in other books.
            for book in books.iter_mut().filter(|it| !it.of(tenant).is_empty()) {
                book.amend(tenant, Vec::new());
            }
            for (heading, accounts) in survey.take_pages() {
                let is_its = |it: &&mut Book| {
                    it.heading.limit == heading.limit
                        && it.heading.billing_day == heading.billing_day
                };
                match books.iter_mut().find(is_its) {
                    Some(book) => book.amend(tenant, accounts),
                    None => books.push(Book::new(heading, accounts, threads.clone())),
                }
            }
        }
        Some(books)
    }
}

/// The accounts of one [`Book`] while they are collected.
struct Page {
    heading: Heading,
    /// Short lists, since one of a million accounts would take long to grow.
    parts: Vec<Vec<BudgetAccount>>,
}

impl Page {
    fn push(&mut self, account: BudgetAccount) {
        match self.parts.last_mut().filter(|it| it.len() < SURVEY_STEP) {
            Some(part) => part.push(account),
            None => self.parts.push(vec![account]),
        }
    }

    fn into_accounts(self) -> (Heading, Vec<BudgetAccount>) {
        (self.heading, self.parts.into_iter().flatten().collect())
    }
}

/// A limit on money with a fixed window.
struct Budget {
    limit: ScopedLimit,
    /// See [`age`].
    age: Option<Micros>,
}

/// The search for those accounts of one target's budgets that have use.
pub(super) struct Survey<'a> {
    pub(super) name: &'a TargetName,
    budgets: Vec<Budget>,
    /// What was found so far, by limit and billing day.
    pages: BTreeMap<(LimitName, Option<u8>), Page>,
    /// The cluster time at which the survey began.
    began: Stamp,
    /// The wall time then; `None` if the shard does not know it. Only credit does without.
    wall: Option<WallTime>,
    /// The age of the oldest version of the policy that is remembered.
    oldest_version: Micros,
    /// `None` if all accounts have their names.
    unnamed: Option<Unnamed>,
}

impl<'a> Survey<'a> {
    /// Begins the survey of a target's budgets: lists them, reads the accounts that all tenants share, and adds the
    /// estimated nanoseconds for that to `work`. `None` if the target has no budget or no account.
    fn begin(state: &State, name: &'a TargetName, now: Stamp, work: &mut u64) -> Option<Self> {
        *work += WORK_PER_NAME;
        let policy = state.policy(name)?;
        policy.scoped_limits.iter().find(|it| is_budget(it))?;
        let view = state.borrowed_view(name, now)?;
        *work += work_of_view(&view);
        if view.accounts.accounts == 0 {
            return None;
        }
        let versions = state.versions(name, now)?;
        let copies = versions.iter().map(|it| work_of_copy(&it.policy));
        *work += copies.sum::<u64>() + work_of_copy(policy);
        let budgets = policy.scoped_limits.iter().filter(|it| is_budget(it));
        let budgets = budgets.map(|limit| Budget {
            limit: limit.clone(),
            age: age(limit, &versions),
        });
        let mut survey = Survey {
            name,
            budgets: budgets.collect(),
            pages: BTreeMap::new(),
            began: now,
            wall: state.wall_time(now),
            oldest_version: versions.last().map_or(0, |it| it.age),
            unnamed: (state.unnamed_accounts(name) > 0).then(|| Unnamed::of(&view)),
        };
        *work += WORK_PER_TARGET * survey.budgets.len() as u64;
        for shared in &view.accounts.limits {
            if let Some(used) = shared.used
                && let Some(page) = survey.page(&shared.name, None, (now, shared.resets_in))
                && let Some(account) = page.heading.account((None, None), used, shared.cap)
            {
                page.push(account);
            }
        }
        Some(survey)
    }

    /// The page for the accounts in a limit whose tenants have this `billing_day`, and whose window `resets_in` that long
    /// after the time `now`. `None` if the limit is no budget, or its window is not known.
    fn page(
        &mut self,
        name: &LimitName,
        billing_day: Option<u8>,
        (now, resets_in): (Stamp, Option<Micros>),
    ) -> Option<&mut Page> {
        let Budget { limit, age } = self.budgets.iter().find(|it| it.limit.name == *name)?;
        let billing_day = billing_day.filter(|_| limit.follows_billing_day);
        let key = (name.clone(), billing_day);
        if !self.pages.contains_key(&key) {
            let progress = if limit.is_credit() {
                Progress::of_credit(age.unwrap_or(self.oldest_version))
            } else {
                let since = now.as_micros().saturating_sub(self.began.as_micros());
                let wall = self.wall?.saturating_add(since);
                Progress::of((limit, billing_day), wall, resets_in?, *age)?
            };
            let heading = Heading {
                limit: name.clone(),
                billing_day,
                enforce: limit.enforce,
                is_credit: limit.is_credit(),
                progress,
                at: now,
            };
            let parts = Vec::new();
            self.pages.insert(key.clone(), Page { heading, parts });
        }
        self.pages.get_mut(&key)
    }

    /// Notes those of a tenant's accounts that are in a budget and have use. They were read at `now`.
    pub(super) fn note(
        &mut self,
        now: Stamp,
        (tenant, billing_day): (&TenantName, Option<u8>),
        accounts: &[LimitLeft],
    ) {
        for left in (accounts.iter()).filter(|it| it.used > 0 && it.extent.each.is_some()) {
            let owner = (Some(tenant), left.value.as_ref());
            if let Some(page) = self.page(&left.name, billing_day, (now, left.resets_in))
                && let Some(account) = page.heading.account(owner, left.used, left.cap)
            {
                page.push(account);
            }
        }
    }

    /// Removes and returns what was found so far.
    fn take_pages(&mut self) -> Vec<(Heading, Vec<BudgetAccount>)> {
        let pages = std::mem::take(&mut self.pages).into_values();
        pages.map(Page::into_accounts).collect()
    }

    async fn visit_tenants(&mut self, pass: &mut Pass) {
        let (name, mut from) = (self.name, None::<TenantName>);
        loop {
            let read = |state: &State, _: Stamp, work: &mut u64| {
                // The one more is where the next step begins.
                let names = state.tenant_names(name, from.as_ref(), SURVEY_STEP + 1);
                let names = Vec::from_iter(names.into_iter().flatten().cloned());
                *work += WORK_PER_NAME * names.len() as u64;
                names
            };
            let names = pass.read(read).await;
            for tenant in names.iter().take(SURVEY_STEP) {
                self.visit(pass, tenant).await;
            }
            from = names.get(SURVEY_STEP).cloned();
            if from.is_none() {
                return;
            }
        }
    }

    /// Reads a tenant's own accounts, and those of its members.
    async fn visit(&mut self, pass: &mut Pass, tenant: &TenantName) {
        let name = self.name;
        let read = |state: &State, now: Stamp, work: &mut u64| {
            *work += work_of_quota(state.policy(name)?);
            Some((now, state.tenant(name, tenant, now)?))
        };
        let Some((now, own)) = pass.read(read).await else {
            return;
        };
        let whose = (tenant, own.terms.billing_day);
        self.note(now, whose, &own.limits);
        let has_members = (self.budgets.iter()).any(|it| it.limit.member_label().is_some());
        let mut next = has_members.then_some(0);
        while let Some(from) = next {
            let read = |state: &State, now: Stamp, work: &mut u64| {
                let page = state.members(name, tenant, (from, SURVEY_STEP), now)?;
                let read = page.items.len().max(page.next.map_or(1, |_| SURVEY_STEP));
                *work += (WORK_PER_NAME + WORK_PER_LIMIT) * read as u64;
                Some((now, page))
            };
            let Some((now, page)) = pass.read(read).await else {
                return;
            };
            self.note(now, whose, &page.items);
            next = page.next;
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
    let of_upstreams = policy.upstreams.iter().flat_map(|it| it.prices.values());
    let tables = policy.prices.values().chain(of_upstreams);
    let prices: usize = tables.map(|it| it.len()).sum();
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

//! Finds the budgets that will run out before they reset.
//!
//! `survey` finds the accounts of a target's budgets that have use, and `forecast` predicts when each runs out. The
//! accounts of one limit are kept in a `book`, from which a request takes the most urgent without looking at the
//! others. `unnamed` helps the survey with accounts that were stored without names.

mod book;
mod forecast;
mod survey;
mod unnamed;

pub(super) use self::survey::Budgets;

use self::book::{Book, BudgetAccount, Counts};
use super::aside;
use super::cache::coverage;
use super::select::Window;
use crate::access::Caller;
use crate::admin::{Admin, Authorized};
use crate::error::malformed;
use crate::limits::SUMMARY_PAGE;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use weir_admission::{ShardId, Stamp, TargetName};
use weir_proto::error::WireError;
use weir_proto::v1 as wire;

/// A validated request for the budgets that will run out soonest: the one target to look at, if any, and how many rows
/// to return.
pub(crate) struct Query {
    /// If the request is limited to one target, that target and its shard.
    pub(crate) only: Option<(TargetName, ShardId)>,
    pub(crate) window: Window,
}

impl Query {
    /// Compares two rows of an answer: the budget that runs out sooner comes first, and ties go by target, limit,
    /// tenant and label value.
    pub(crate) fn compare(one: &wire::BudgetForecast, other: &wire::BudgetForecast) -> Ordering {
        fn rank(it: &wire::BudgetForecast) -> (u64, [&str; 4]) {
            (
                it.runs_out_in_us,
                [&it.target, &it.limit, &it.tenant, &it.value],
            )
        }
        rank(one).cmp(&rank(other))
    }
}

impl Admin {
    /// Validates a request for the budgets that will run out soonest, and resolves the target that it may name.
    ///
    /// # Errors
    /// A field of the request is out of range, or the caller may not see the target.
    pub(crate) fn budgets_query(
        &self,
        caller: &Caller,
        request: &wire::ReadBudgetsRequest,
    ) -> Result<Query, WireError> {
        let named = Some(&request.target).filter(|it| !it.is_empty());
        let only = named
            .map(|it| self.resolve_target(caller, it))
            .transpose()?;
        let part = request.part.as_ref();
        if part.is_some_and(|it| it.stride > 0) {
            let rule = "must be 0: budgets have only one page".to_owned();
            return Err(malformed("part.stride", rule));
        }
        Ok(Query {
            only: only.map(|it| (it.clone(), self.shards.shard_of(&it))),
            window: Window::read(0, request.page_size, part, SUMMARY_PAGE)?,
        })
    }

    /// Returns the budget accounts that will run out soonest, among those that the caller may see in the shards that
    /// this node leads.
    ///
    /// # Errors
    /// The errors of [`Admin::budgets_query`]; `TARGET_UNKNOWN` if this node leads the named target's shard, and the
    /// target has no policy.
    pub(crate) async fn read_budgets(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::ReadBudgetsRequest,
    ) -> Result<wire::ReadBudgetsResponse, WireError> {
        let (query, kept) = (self.budgets_query(&caller, &request)?, &self.summaries);
        let leads = kept
            .leaderships
            .confirm(&self.shards, request.part.as_ref());
        let mut leads = leads.await;
        if let Some((target, shard)) = &query.only {
            leads.retain(|it| it.group.shard() == *shard);
            if (leads.iter()).any(|it| it.group.peek(|state| state.policy(target).is_none())) {
                return Err(self.unknown(&caller, target));
            }
        }
        let summaries = kept.budgets.read(&self.shards, &Budgets, leads).await?;
        let coverage = Some(coverage(&summaries));
        let times = Vec::from_iter(summaries.iter().map(|it| it.lead.group.now()));
        let count = if caller.sees_all_tenants() {
            summaries.iter().map(|it| it.entries.len()).sum()
        } else {
            // For a caller who is confined to some tenants, every account has to be filtered, so always use another
            // thread.
            usize::MAX
        };
        let select = move || {
            let mut books = Vec::new();
            for (summary, now) in summaries.iter().zip(times) {
                for listed in summary.entries.iter() {
                    let target = listed.name.target();
                    let is_wanted = query.only.as_ref().is_none_or(|it| it.0 == *target);
                    if is_wanted && caller.sees(target.as_str()) {
                        books.extend(listed.entry.iter().map(|book| Open { target, book, now }));
                    }
                }
            }
            let sees = |tenant: &str| caller.sees_tenant(tenant);
            let confined = (!caller.sees_all_tenants()).then_some(sees);
            select(books, confined, query.window.rows as usize)
        };
        let answer = aside(self.groups(), count, select).await?;
        Ok(wire::ReadBudgetsResponse { coverage, ..answer })
    }
}

/// One budget (a limit on money) as a request reads it: its cached accounts, its target, and the current time of the
/// target's shard.
struct Open<'a> {
    target: &'a TargetName,
    book: &'a Book,
    now: Stamp,
}

/// Builds an answer with up to `most` accounts that will run out soonest, and the counts of those in use and at risk.
/// It skips budgets that have reset since they were read, and leaves `coverage` empty. `confined`, if given, says which
/// tenants the caller may see. Such a caller gets no shared account, since that includes the spend of others.
fn select(
    mut books: Vec<Open<'_>>,
    confined: Option<impl Fn(&str) -> bool>,
    most: usize,
) -> wire::ReadBudgetsResponse {
    books.retain(|it| it.now < it.book.heading.resets_at());
    let is_seen = |account: &&BudgetAccount| match (&confined, &account.tenant) {
        (Some(sees), Some(tenant)) => sees(tenant.as_str()),
        (Some(_), None) => false,
        (None, _) => true,
    };
    let (mut answer, mut first) = (wire::ReadBudgetsResponse::default(), BinaryHeap::new());
    for (at, &Open { target, book, now }) in books.iter().enumerate() {
        let counts = match confined {
            Some(_) => Counts::of(book.all().filter(is_seen)),
            None => book.counts(),
        };
        answer.in_use += counts.in_use;
        answer.at_risk += counts.at_risk;
        let rank = |account| {
            let time = BudgetAccount::runs_out_in(account, now)?;
            Some((time, target, &book.heading.limit, account, at))
        };
        for row in book.urgent().filter(is_seen).filter_map(rank) {
            if !keep_lowest(&mut first, most, row) {
                break;
            }
        }
        for row in book.amended().filter(is_seen).filter_map(rank) {
            keep_lowest(&mut first, most, row);
        }
    }
    let rows = first.into_sorted_vec().into_iter();
    let rows =
        rows.filter_map(|(time, _, _, account, at)| Some(write(books.get(at)?, account, time)));
    answer.budgets = rows.collect();
    answer
}

/// Keeps the `most` lowest items in a heap: adds `item`, and drops the highest if the heap is full. Returns false if
/// `item` is not low enough to be added.
fn keep_lowest<T: Ord>(heap: &mut BinaryHeap<T>, most: usize, item: T) -> bool {
    if heap.len() >= most {
        if heap.peek().is_none_or(|highest| *highest <= item) {
            return false;
        }
        heap.pop();
    }
    heap.push(item);
    true
}

fn write(open: &Open<'_>, account: &BudgetAccount, runs_out_in_us: u64) -> wire::BudgetForecast {
    let heading = &open.book.heading;
    let resets_in_us = (heading.resets_at().as_micros()).saturating_sub(open.now.as_micros());
    wire::BudgetForecast {
        target: open.target.as_str().into(),
        limit: heading.limit.as_str().into(),
        tenant: account.tenant.as_ref().map_or("", |it| it.as_str()).into(),
        value: account.value.as_ref().map_or("", |it| it.as_str()).into(),
        cap_micro_usd: account.cap,
        used_micro_usd: account.used,
        forecast_micro_usd: account.forecast,
        runs_out_in_us,
        resets_in_us: if heading.is_credit { 0 } else { resets_in_us },
        enforce: heading.enforce,
        credit: heading.is_credit,
    }
}

#[cfg(test)]
mod tests {
    use super::book::Heading;
    use super::forecast::Progress;
    use super::*;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use weir_admission::{DimensionName, LimitName, ScopedLimit, TenantName};
    use weir_raft::host::Threads;

    const NOW: Stamp = Stamp::from_micros(5);

    /// A budget whose window is half over, so that an account is at risk if it has used more than half of its cap.
    fn heading() -> Heading {
        let name = LimitName::new("budget").unwrap();
        let limit = ScopedLimit {
            per: Some(2_000_000),
            ..ScopedLimit::new(name.clone(), DimensionName::new("micro_usd").unwrap(), 0)
        };
        Heading {
            limit: name,
            billing_day: None,
            enforce: true,
            is_credit: false,
            progress: Progress::of((&limit, None), 0, 1_000_000, None).unwrap(),
            at: NOW,
        }
    }

    fn book(used: &BTreeMap<u8, u64>, amended: &[(u8, u64)]) -> Book {
        let name = |tenant: u8| TenantName::new(&tenant.to_string()).unwrap();
        let account = |tenant, used| heading().account((Some(&name(tenant)), None), used, 10);
        let accounts = used
            .iter()
            .filter_map(|(tenant, used)| account(*tenant, *used));
        let mut book = Book::new(heading(), accounts.collect(), Threads::Real);
        for &(tenant, used) in amended {
            book.amend(&name(tenant), Vec::from_iter(account(tenant, used)));
        }
        book
    }

    proptest! {
        #[test]
        fn the_most_urgent_are_those_of_a_naive_sort(
            targets in vec((btree_map(0..20u8, 0..13u64, 0..20), vec((0..20u8, 0..13u64), 0..5)), 0..5),
            is_confined: bool,
            most in 1..30usize,
        ) {
            let sees = |tenant: &str| !is_confined || tenant.starts_with('1');
            let (mut books, mut naive) = (Vec::new(), Vec::new());
            for (at, (mut used, amended)) in targets.into_iter().enumerate() {
                let name = format!("target-{}", 9 - at);
                books.push((TargetName::new(&name).unwrap(), book(&used, &amended)));
                used.extend(amended);
                let rows = used.into_iter().map(|(tenant, used)| (used, name.clone(), tenant.to_string()));
                naive.extend(rows.filter(|it| it.0 > 0 && sees(&it.2)));
            }
            let open = books.iter().map(|(target, book)| Open { target, book, now: NOW });
            let answer = select(open.collect(), is_confined.then_some(sees), most);

            prop_assert_eq!(answer.in_use, naive.len() as u64);
            naive.retain(|it| it.0 > 5);
            prop_assert_eq!(answer.at_risk, naive.len() as u64);
            naive.sort_by_key(|it| (10 - it.0.min(10), it.1.clone(), it.2.clone()));
            naive.truncate(most);
            prop_assert!(answer.budgets.is_sorted_by(|one, next| Query::compare(one, next).is_lt()));
            let rows = answer.budgets.into_iter().map(|it| (it.used_micro_usd, it.target, it.tenant));
            prop_assert_eq!(Vec::from_iter(rows), naive);
        }
    }

    #[test]
    fn a_window_that_has_ended_since_the_summary_is_left_out() {
        let (target, book) = (&TargetName::new("a").unwrap(), &book(&[(1, 9)].into(), &[]));
        let after = |time| {
            let now = NOW.after(time);
            select(
                vec![Open { target, book, now }],
                None::<fn(&str) -> bool>,
                1,
            )
        };
        let late = &after(999_000).budgets[0];
        assert_eq!((late.runs_out_in_us, late.resets_in_us), (1, 1000));
        assert_eq!(after(1_000_000), wire::ReadBudgetsResponse::default());
    }
}

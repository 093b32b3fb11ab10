//! The overview, which has one row for each target with its condition, its fullest limit and its rates.

use super::aside;
use super::cache::coverage;
use super::condition::{condition, fullest, held_for, shared, used_ppm};
use super::pass::{Pass, work_of_view};
use super::select::{Search, Window};
use super::subject::{Listed, Subject};
use super::trend::{Counters, Trend};
use crate::admin::{Admin, Authorized};
use crate::error::malformed;
use crate::limits::{
    OVERVIEW_PAUSE_FACTOR, QUEUE_TRIED_MAX, SUMMARY_PAGE, WORK_PER_QUEUE, WORK_PER_TENANT,
};
use std::cmp::{Ordering, Reverse};
use weir_admission::{DimensionName, Health, Stamp, State, TargetName, TenantName};
use weir_proto::error::WireError;
use weir_proto::v1::{self as wire, Condition, OverviewOrder};

impl Admin {
    /// Returns one page of the overview, which has a row for each target with its condition, fullest limit and rates.
    /// It covers the targets that the caller may see, in the shards that this node leads.
    ///
    /// # Errors
    /// A field of the request is out of range.
    pub(crate) async fn read_overview(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::ReadOverviewRequest,
    ) -> Result<wire::ReadOverviewResponse, WireError> {
        let (query, kept) = (Query::read(&request)?, &self.summaries);
        let leads = kept
            .leaderships
            .confirm(&self.shards, request.part.as_ref());
        let summaries = kept.targets.read(&self.shards, &Targets, leads.await);
        let summaries = summaries.await?;
        let coverage = Some(coverage(&summaries));
        let count = summaries.iter().map(|it| it.entries.len()).sum();
        let viewer = caller.clone();
        // A denial may name any tenant, or none.
        let denials = self.shards.access().denials();
        let denials = caller.sees_all_tenants().then(|| denials.clone());
        let denied = denials.as_ref().filter(|_| caller.sees_all_targets());
        let denied = denied.map_or(0, |it| it.total());
        let select = move || {
            let all = summaries.iter().flat_map(|it| it.entries.iter());
            let seen = all.filter(|it| caller.sees(it.name.target().as_str()));
            let refused = |row: &Listed<Row>| {
                let (name, tenants) = (row.name.target().as_str(), row.entry.refused.iter());
                Refused {
                    tenants: tenants.filter(|it| caller.sees_tenant(it.as_str())).count() as u64,
                    denied: denials.as_ref().map_or(0, |it| it.of_target(name)),
                }
            };
            query.select(seen.map(|it| &**it), caller.sees_all_tenants(), refused)
        };
        let mut answer = aside(self.groups(), count, select).await?;
        for row in &mut answer.targets {
            viewer.redact_summary(row);
        }
        answer.totals.get_or_insert_default().denied = denied;
        Ok(wire::ReadOverviewResponse { coverage, ..answer })
    }
}

/// Selects the kind of cached shard summary from which the overview is served. It keeps a [`Row`] with the condition,
/// the fullest limit and the rates of every target.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Targets;

/// One target's cached row of the overview: its condition, fullest limit, waiting and running calls, and rates. It also
/// has the earlier counters from which the next rates are computed.
pub(super) struct Row {
    /// The target's condition, fullest limit, calls and rates, as they are sent. The name is left empty, and is filled
    /// in for each answer.
    summary: wire::TargetSummary,
    /// The fullest limit that does not count money. Callers who may not see all tenants' spend get this one. It is set
    /// only if the fullest of all limits counts money, and has `None` inside if there is no other limit.
    instead_of_money: Option<Box<Option<wire::FullestLimit>>>,
    trend: Trend,
    /// The tenants whose last call was lately rejected. Each caller is told the number of those that it may see.
    refused: Vec<TenantName>,
}

impl Subject for Targets {
    type Entry = Row;

    const PAUSE_FACTOR: u64 = OVERVIEW_PAUSE_FACTOR;
    const HAS_RATES: bool = true;

    async fn look(&self, pass: &mut Pass, name: &TargetName, before: Option<&Row>) -> Option<Row> {
        let drew_429 = pass.shards().throttles().has_recent(name);
        let refusals = pass.shards().refusals(pass.shards().shard_of(name));
        let refused = refusals.map_or_else(Vec::new, |it| it.lately_refused(name));
        let read = |state: &State, now, work: &mut u64| {
            *work += WORK_PER_TENANT * refused.len() as u64;
            Row::of(state, name, now, before, drew_429, work)
        };
        let row = pass.read(read).await?;
        Some(Row { refused, ..row })
    }

    fn concerns(&self, _: &TenantName) -> bool {
        false
    }
}

impl Row {
    /// Builds a target's row of the overview, with rates from the counters in its previous row `before`, and adds the
    /// estimated nanoseconds for that to `work`. `None` if the target does not exist. `drew_429` says that the target
    /// has lately got a 429, and makes it count as throttled even if the counters do not show one.
    pub(super) fn of(
        state: &State,
        name: &TargetName,
        now: Stamp,
        before: Option<&Row>,
        drew_429: bool,
        work: &mut u64,
    ) -> Option<Row> {
        let view = state.borrowed_view(name, now)?;
        *work += work_of_view(&view);
        let trend = Trend::after(before.map(|it| &it.trend), now, Counters::of(&view));
        let mut lately = trend.lately();
        lately.throttled = lately.throttled.max(drew_429.into());
        let queue_waits = || {
            *work += WORK_PER_QUEUE;
            let tried = usize::try_from(view.waiting.min(QUEUE_TRIED_MAX)).unwrap_or(0);
            state.near(name, now, tried).len() < tried
        };
        let down = view.upstreams.iter().filter(|it| it.health == Health::Down);
        let summary = wire::TargetSummary {
            name: String::new(),
            condition: condition(&view, lately, queue_waits).into(),
            fullest: fullest(shared(&view)),
            waiting: view.waiting.saturating_add(view.accounts.blocked),
            running: view.grants,
            held_for_us: held_for(&view),
            rates: trend.rates(),
            is_priced: view.policy.has_prices(),
            upstreams: view.upstreams.len() as u32,
            upstreams_down: down.count() as u32,
            // These depend on the caller.
            refused_tenants: 0,
            denied: 0,
        };
        let money = summary.fullest.as_ref();
        let money = money.filter(|it| it.dimension == DimensionName::MICRO_USD);
        let others = shared(&view).filter(|it| it.dimension.as_str() != DimensionName::MICRO_USD);
        Some(Row {
            instead_of_money: money.map(|_| Box::new(fullest(others))),
            summary,
            trend,
            refused: Vec::new(),
        })
    }

    /// The row's figures as a caller may see them. Unless the caller `sees_money`, which is the spend of all tenants,
    /// the spend rate is 0 and a limit on money is never given as the fullest.
    fn figures(&self, sees_money: bool) -> Figures<'_> {
        let mut figures = Figures::of(&self.summary);
        if !sees_money {
            if let Some(other) = &self.instead_of_money {
                figures.fullest = Option::as_ref(other);
            }
            if let Some(rates) = &mut figures.rates {
                rates.micro_usd_per_hour = 0;
            }
        }
        figures
    }

    pub(super) fn write(&self, name: &TargetName, sees_money: bool) -> wire::TargetSummary {
        let figures = self.figures(sees_money);
        wire::TargetSummary {
            name: name.as_str().into(),
            fullest: figures.fullest.cloned(),
            rates: figures.rates,
            ..self.summary
        }
    }
}

/// Whom a target has lately turned away, as far as one caller may know.
#[derive(Clone, Copy)]
pub(super) struct Refused {
    /// Tenants whose last call was rejected.
    pub(super) tenants: u64,
    /// Requests that access control has denied.
    pub(super) denied: u64,
}

/// The figures of one target by which the overview is sorted, and from which its totals are summed: its condition,
/// fullest limit, waiting calls and rates.
struct Figures<'a> {
    condition: Condition,
    fullest: Option<&'a wire::FullestLimit>,
    waiting: u64,
    rates: Option<wire::Rates>,
    refused: Refused,
}

impl Figures<'_> {
    fn of(row: &wire::TargetSummary) -> Figures<'_> {
        Figures {
            condition: row.condition(),
            fullest: row.fullest.as_ref(),
            waiting: row.waiting,
            rates: row.rates,
            refused: Refused {
                tenants: row.refused_tenants,
                denied: row.denied,
            },
        }
    }

    /// The target's sort key in the overview; lower keys come first. The default order is by condition and then by the
    /// fullest limit. The others put the highest use, waiting calls, spend or refusals first, and `Name` ranks all alike.
    fn rank(&self, order: OverviewOrder) -> (i32, Reverse<u64>) {
        let used = || self.fullest.map_or(0, |it| used_ppm(it.used, it.cap));
        let (first, highest) = match order {
            OverviewOrder::Unspecified => (self.condition.into(), used()),
            OverviewOrder::Name => (0, 0),
            OverviewOrder::Use => (0, used()),
            OverviewOrder::Waiting => (0, self.waiting),
            OverviewOrder::Spend => (0, self.rates.map_or(0, |it| it.micro_usd_per_hour)),
            OverviewOrder::Refused => (0, self.refused.tenants.saturating_add(self.refused.denied)),
        };
        (first, Reverse(highest))
    }

    fn totals(&self) -> wire::OverviewTotals {
        let count = |condition| u64::from(self.condition == condition);
        wire::OverviewTotals {
            targets: 1,
            held: count(Condition::Held),
            throttled: count(Condition::Throttled),
            at_cap: count(Condition::AtCap),
            active: count(Condition::Active),
            idle: count(Condition::Idle),
            waiting: self.waiting,
            rates: self.rates,
            refused_tenants: self.refused.tenants,
            // The node's total also has the denials without a target.
            denied: 0,
        }
    }
}

/// Adds the overview's totals of `more` targets to `sum`: the targets in each condition, the waiting calls and the
/// rates. The sum has rates if either of the two has.
pub(crate) fn add_totals(sum: &mut wire::OverviewTotals, more: &wire::OverviewTotals) {
    let add = |sum: &mut u64, more: u64| *sum = sum.saturating_add(more);
    add(&mut sum.targets, more.targets);
    add(&mut sum.held, more.held);
    add(&mut sum.throttled, more.throttled);
    add(&mut sum.at_cap, more.at_cap);
    add(&mut sum.active, more.active);
    add(&mut sum.idle, more.idle);
    add(&mut sum.waiting, more.waiting);
    add(&mut sum.refused_tenants, more.refused_tenants);
    add(&mut sum.denied, more.denied);
    if let Some(more) = more.rates {
        let sum = sum.rates.get_or_insert_default();
        add(&mut sum.admitted_per_minute, more.admitted_per_minute);
        add(&mut sum.rejected_per_minute, more.rejected_per_minute);
        add(&mut sum.throttled_per_minute, more.throttled_per_minute);
        add(&mut sum.micro_usd_per_hour, more.micro_usd_per_hour);
    }
}

/// A validated request for the overview of targets: a search in their names, a condition to filter by, an order and a
/// page.
pub(crate) struct Query {
    search: Search,
    condition: Condition,
    order: OverviewOrder,
    pub(crate) window: Window,
}

impl Query {
    /// Validates a request for the overview.
    ///
    /// # Errors
    /// A field of the request is out of range.
    pub(crate) fn read(request: &wire::ReadOverviewRequest) -> Result<Query, WireError> {
        let unknown = |field, value| {
            let rule = format!("must be a value that this node knows, {value} is not");
            malformed(field, rule)
        };
        let (condition, order) = (request.condition, request.order);
        let part = request.part.as_ref();
        Ok(Query {
            search: Search::read(&request.search)?,
            condition: (condition.try_into()).map_err(|_| unknown("condition", condition))?,
            order: order.try_into().map_err(|_| unknown("order", order))?,
            window: Window::read(request.offset, request.page_size, part, SUMMARY_PAGE)?,
        })
    }

    /// Compares two rows by the order that this query asks for, and then by name.
    pub(crate) fn compare(
        &self,
        one: &wire::TargetSummary,
        other: &wire::TargetSummary,
    ) -> Ordering {
        let rank = |row| Figures::of(row).rank(self.order);
        (rank(one), &one.name).cmp(&(rank(other), &other.name))
    }

    /// Filters targets' rows by this query's search and condition, and sorts and pages them into an answer. Its totals
    /// cover all rows that match the search, whatever their condition. Without `sees_money`, spend rates and limits on
    /// money are hidden. `refused` counts for one row what the caller may know of. The answer's `coverage` is left empty.
    pub(super) fn select<'a>(
        &self,
        rows: impl Iterator<Item = &'a Listed<Row>>,
        sees_money: bool,
        refused: impl Fn(&Listed<Row>) -> Refused,
    ) -> wire::ReadOverviewResponse {
        let found = Vec::from_iter(rows.filter(|it| self.search.finds(&it.name)));
        let (mut totals, mut matches) = (wire::OverviewTotals::default(), Vec::new());
        let refused = Vec::from_iter(found.iter().copied().map(refused));
        for (at, (row, refused)) in found.iter().zip(&refused).enumerate() {
            let mut figures = row.entry.figures(sees_money);
            figures.refused = *refused;
            add_totals(&mut totals, &figures.totals());
            if [Condition::Unspecified, figures.condition].contains(&self.condition) {
                matches.push((figures.rank(self.order), row.name.target(), at));
            }
        }
        let write = |(_, name, at): (_, _, usize)| {
            let (row, refused) = (&found.get(at)?.entry, refused.get(at)?);
            Some(wire::TargetSummary {
                refused_tenants: refused.tenants,
                denied: refused.denied,
                ..row.write(name, sees_money)
            })
        };
        wire::ReadOverviewResponse {
            matching: matches.len() as u64,
            targets: (self.window.of(matches).into_iter().filter_map(write)).collect(),
            totals: Some(totals),
            coverage: None,
        }
    }
}

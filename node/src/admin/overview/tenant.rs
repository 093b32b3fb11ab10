//! Shows one tenant's quotas and calls in every target.
//!
//! The rules list tenants only within one target, so each tenant has a summary of its own.
//! That summary mainly records which targets know the tenant. The rows of a page are read from the state anew for each
//! request.

use super::aside;
use super::cache::{Summary, coverage};
use super::condition::{held_for_among, write_calendar};
use super::pass::{Pass, work_of_quota, work_of_view};
use super::select::{Search, Window};
use super::subject::{Listed, Subject};
use crate::access::Caller;
use crate::admin::{Admin, Authorized};
use crate::error::malformed;
use crate::limits::{ACCOUNTS_PAUSE_FACTOR, LIVE_TENANTS_MAX, TENANT_PAGE, WORK_PER_TENANT};
use crate::operation::normalize::tenant_under;
use std::sync::Arc;
use weir_admission::lean::LeanSort as _;
use weir_admission::{
    CalendarUnit, DimensionName, LabelName, Labels, LimitName, Policy, Quota, ScopedLimit, Stamp,
    State, TargetName, TenantCalls, TenantName, Terms,
};
use weir_proto::convert::accounts::write_quota;
use weir_proto::error::WireError;
use weir_proto::v1 as wire;

impl Admin {
    /// Returns one page of a tenant's quotas and calls, with a row for each target that knows the tenant or has limits
    /// for each tenant. It covers the targets that the caller may see, in the shards that this node leads.
    ///
    /// # Errors
    /// A field of the request is out of range; `OVERLOADED` if too many different tenants were read lately.
    pub(crate) async fn read_tenant(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::ReadTenantRequest,
    ) -> Result<wire::ReadTenantResponse, WireError> {
        let (query, kept) = (Query::read(&caller, &request)?, &self.summaries);
        let (tenant, is_sample) = (Tenant(query.tenant.clone()), query.window.stride > 0);
        let leads = kept
            .leaderships
            .confirm(&self.shards, request.part.as_ref());
        let summaries = kept.tenants.read(&self.shards, &tenant, leads.await);
        let summaries = Arc::new(summaries.await?);
        let count = summaries.iter().map(|it| it.entries.len()).sum();
        let (all, sees_money) = (summaries.clone(), caller.sees_all_tenants());
        let reader = caller.clone();
        let select = move || query.select(&reader, &all);
        let (matching, page) = aside(self.groups(), count, select).await?;
        let row = |(at, listed): &(usize, Arc<Listed<Presence>>)| {
            let (group, name) = (&summaries.get(*at)?.lead.group, listed.name.target());
            let mut row = wire::TenantInTarget::default();
            if !is_sample {
                let now = group.now();
                let refusals = self.shards.refusals(group.shard());
                row = group.peek(|state| {
                    let row = tenant.row(state, name, now, &listed.entry, sees_money)?;
                    let view = state.borrowed_view(name, now)?;
                    let stored = tenant_under(view.policy, &tenant.0);
                    Some(wire::TenantInTarget {
                        last_refusal: refusals.and_then(|it| it.last(name, &stored)),
                        held_for_us: held_for_among(&view, |it| {
                            caller.sees_account(name.as_str(), it)
                        }),
                        ..row
                    })
                })?;
            }
            let has_key = || {
                self.shards
                    .access()
                    .tenants_with_keys(name.as_str())
                    .contains(&tenant.0)
            };
            (row.target, row.is_known) = (name.as_str().into(), listed.entry.is_known || has_key());
            Some(row)
        };
        Ok(wire::ReadTenantResponse {
            tenant: tenant.0.as_str().into(),
            targets: page.iter().filter_map(row).collect(),
            matching,
            coverage: Some(coverage(&summaries)),
        })
    }
}

/// A validated request for one tenant's quotas across targets: the tenant, a search in the targets' names, and a page.
pub(crate) struct Query {
    pub(crate) tenant: TenantName,
    search: Search,
    pub(crate) window: Window,
}

/// The targets on one page of a tenant's quotas. Each cached entry comes with the position of its shard in the list of
/// shard summaries that the request has read.
type Page = Vec<(usize, Arc<Listed<Presence>>)>;

impl Query {
    /// Validates a request for one tenant's targets.
    ///
    /// # Errors
    /// A field of the request is out of range, or the caller may not see the tenant.
    pub(crate) fn read(
        caller: &Caller,
        request: &wire::ReadTenantRequest,
    ) -> Result<Query, WireError> {
        let tenant = TenantName::new(&caller.tenant_for(request.tenant.clone()));
        let tenant = tenant.map_err(|error| malformed("tenant", error.to_string()))?;
        caller.confine_to_tenant(tenant.as_str())?;
        let part = request.part.as_ref();
        Ok(Query {
            tenant,
            search: Search::read(&request.search)?,
            window: Window::read(request.offset, request.page_size, part, TENANT_PAGE)?,
        })
    }

    /// The sort key of a target in the list of a tenant's quotas. Targets at which the tenant `is_known` (by calls, use
    /// or settings) come first, and then the order is by name.
    pub(crate) fn rank(is_known: bool, target: &str) -> (bool, &str) {
        (!is_known, target)
    }

    /// Returns the number of targets that match the search and that the caller may see, and the entries on the
    /// requested page.
    fn select(&self, caller: &Caller, summaries: &[Summary<Presence>]) -> (u64, Page) {
        let mut matches = Vec::new();
        for (summary, of) in summaries.iter().enumerate() {
            for (at, listed) in of.entries.iter().enumerate() {
                let name = listed.name.target().as_str();
                if self.search.finds(&listed.name) && caller.sees(name) {
                    matches.push((Query::rank(listed.entry.is_known, name), summary, at));
                }
            }
        }
        let entry = |(_, summary, at): (_, usize, usize)| {
            Some((summary, summaries.get(summary)?.entries.get(at)?.clone()))
        };
        let matching = matches.len() as u64;
        let page = self.window.of(matches).into_iter().filter_map(entry);
        (matching, page.collect())
    }
}

/// The key under which one tenant's entries for all targets are cached. It is the tenant's name, in the Unicode
/// spelling in which it was requested.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tenant(pub(super) TenantName);

/// What is cached about one tenant at one target: whether the target knows the tenant, and the tenant's waiting and
/// running calls.
pub(super) struct Presence {
    /// True if the tenant has lately asked or been refused at the target, has accounts or its own tier or caps there, or is named in its
    /// policy. If false, the target is listed only because it has limits for each tenant.
    pub(super) is_known: bool,
    /// The tenant's waiting and running calls in each priority when this entry was cached. A request uses them only if
    /// the target has more than [`LIVE_TENANTS_MAX`] tenants, and otherwise counts anew.
    queues: Vec<wire::TenantQueue>,
}

impl Subject for Tenant {
    type Entry = Presence;

    const PAUSE_FACTOR: u64 = ACCOUNTS_PAUSE_FACTOR;

    async fn look(
        &self,
        pass: &mut Pass,
        name: &TargetName,
        _: Option<&Presence>,
    ) -> Option<Presence> {
        let shards = pass.shards();
        let refusals = shards.refusals(shards.shard_of(name)).cloned();
        let read = |state: &State, now, work: &mut u64| {
            let presence = self.presence(state, name, now, work);
            let stored = tenant_under(state.policy(name)?, &self.0);
            if refusals.is_none_or(|it| it.last(name, &stored).is_none()) {
                return presence;
            }
            Some(Presence {
                is_known: true,
                queues: presence.map(|it| it.queues).unwrap_or_default(),
            })
        };
        pass.read(read).await
    }

    fn concerns(&self, tenant: &TenantName) -> bool {
        // Two different names may be Unicode spellings of the same tenant, unless both are ASCII.
        *tenant == self.0 || !(tenant.as_str().is_ascii() && self.0.as_str().is_ascii())
    }
}

impl Tenant {
    /// Finds out whether the target `name` knows this tenant, counts the tenant's calls there, and adds the estimated
    /// nanoseconds for that to `work`. `None` if the target does not exist, or neither knows the tenant nor has limits
    /// for each tenant.
    pub(super) fn presence(
        &self,
        state: &State,
        name: &TargetName,
        now: Stamp,
        work: &mut u64,
    ) -> Option<Presence> {
        let view = state.borrowed_view(name, now)?;
        let (policy, tenant) = (view.policy, tenant_under(view.policy, &self.0));
        *work += work_of_view(&view) + WORK_PER_TENANT * view.tenants;
        let queues = queues(state, name, policy, &tenant);
        let mut has_account = || {
            *work += work_of_quota(policy);
            let quota = state.quota(name, &tenant, None, &Labels::NONE, now);
            // An account without names shows only in the quota, and those of members only in the list.
            quota.is_some_and(|it| has_terms_or_use(&it))
                || state
                    .tenant(name, &tenant, now)
                    .is_some_and(|it| it.is_known)
        };
        let has_accounts = view.accounts.accounts > 0 || view.accounts.tenants_with_terms > 0;
        let is_known =
            queues.is_some() || is_named(policy, &tenant) || (has_accounts && has_account());
        let limits_each = policy.scoped_limits.iter().any(|it| it.each.is_some());
        (is_known || limits_each).then(|| Presence {
            is_known,
            queues: queues.unwrap_or_default(),
        })
    }

    /// Reads this tenant's current quota and calls in a target; `None` if that is gone. In a target with many tenants,
    /// the calls come from the cached `presence`. The row's name, `is_known`, refusal and hold are left to the caller.
    ///
    /// Shared limits on money are left out unless the caller `sees_money` of all tenants. Otherwise a tenant could
    /// subtract its own spend from their use, and learn that of the others.
    pub(super) fn row(
        &self,
        state: &State,
        name: &TargetName,
        now: Stamp,
        presence: &Presence,
        sees_money: bool,
    ) -> Option<wire::TenantInTarget> {
        let view = state.borrowed_view(name, now)?;
        let (policy, tenant) = (view.policy, tenant_under(view.policy, &self.0));
        let mut quota = state.quota_with_held(name, &tenant, None, &Labels::NONE, now)?;
        quota.limits.retain(|it| {
            sees_money
                || it.extent.each.is_some()
                || it.dimension.as_str() != DimensionName::MICRO_USD
        });
        let queues = if view.tenants <= LIVE_TENANTS_MAX {
            queues(state, name, policy, &tenant).unwrap_or_default()
        } else {
            presence.queues.clone()
        };
        let periods = quota
            .limits
            .iter()
            .map(|it| period(policy, &it.name, &quota.terms));
        Some(wire::TenantInTarget {
            periods: periods.collect(),
            quota: Some(write_quota(&quota)),
            tiers: policy.tiers.keys().map(|it| it.as_str().into()).collect(),
            queues,
            ..wire::TenantInTarget::default()
        })
    }
}

/// The tenant's waiting, blocked and running calls in each priority in which it has any, in the policy's order. `None`
/// if the tenant has not asked at this target lately.
fn queues(
    state: &State,
    name: &TargetName,
    policy: &Policy,
    tenant: &TenantName,
) -> Option<Vec<wire::TenantQueue>> {
    let mut calls = Vec::from_iter(state.tenant_calls(name, Some(tenant)));
    calls.first()?;
    calls.retain(|(_, calls)| *calls != TenantCalls::default());
    // A grant can outlive its priority. Priorities that the policy no longer has come last.
    calls.lean_sort_by_key(|((_, priority), _)| {
        let rank = policy
            .priorities
            .iter()
            .position(|it| it.name == **priority);
        rank.unwrap_or(usize::MAX)
    });
    let queues = calls
        .into_iter()
        .map(|((_, priority), calls)| wire::TenantQueue {
            priority: priority.as_str().into(),
            waiting: calls.waiting,
            blocked: calls.blocked,
            running: calls.grants,
        });
    Some(queues.collect())
}

/// True if the policy gives a tenant a weight, a tier or a cap.
pub(in crate::admin) fn is_named(policy: &Policy, tenant: &TenantName) -> bool {
    let has_cap = |limit: &ScopedLimit| {
        let each = limit.each.as_ref().map(LabelName::as_str);
        each == Some(LabelName::TENANT) && limit.caps.contains_key(tenant.as_str())
    };
    policy.tenant_weights.contains_key(tenant)
        || policy.tiers.values().any(|tier| tier.contains(tenant))
        || policy.scoped_limits.iter().any(has_cap)
}

fn has_terms_or_use(quota: &Quota) -> bool {
    let mut own = quota.limits.iter().filter(|it| it.extent.each.is_some());
    quota.terms != Terms::default() || own.any(|it| it.used > 0)
}

fn period(policy: &Policy, name: &LimitName, terms: &Terms) -> wire::Period {
    let Some(limit) = policy.scoped_limits.iter().find(|it| it.name == *name) else {
        let plain = policy.limits.iter().find(|it| it.name == *name);
        return wire::Period {
            per_us: plain.map_or(0, |it| it.per),
            ..wire::Period::default()
        };
    };
    let zone = limit.zone.as_ref().map_or("UTC", |it| it.as_str());
    let has_first_day = matches!(
        limit.calendar,
        Some(CalendarUnit::Week | CalendarUnit::Month)
    );
    let billing_day = terms.billing_day.filter(|_| limit.follows_billing_day);
    let first_day = billing_day.map(u32::from).or(limit.starts);
    wire::Period {
        per_us: limit.per.unwrap_or(0),
        calendar: write_calendar(limit.calendar).into(),
        zone: limit.calendar.map_or("", |_| zone).into(),
        starts: if has_first_day {
            first_day.unwrap_or(1)
        } else {
            0
        },
    }
}

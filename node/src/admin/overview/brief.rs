//! Reads targets and policy versions with *brief* policies, which omit the tables of tenants and most prices. Those
//! tables can take megabytes.

use crate::access::Caller;
use crate::admin::targets::write_view;
use crate::admin::{Admin, Authorized};
use crate::limits::BRIEF_PRICED_VALUES_MAX;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::IntoTree as _;
use weir_admission::{
    LabelName, LabelValue, Policy, PriceDetails, Prices, ScopedLimit, State, TargetView, Upstream,
};
use weir_proto::convert;
use weir_proto::error::WireError;
use weir_proto::v1 as wire;

type Details = BTreeMap<LabelValue, PriceDetails>;
type Aliases = BTreeMap<LabelValue, LabelValue>;

/// Each of these methods fails with the same errors as the method whose brief form it is.
impl Admin {
    /// Reads a target like [`Admin::get_target`], but omits the large tables of its policy (entries for single tenants,
    /// and most prices), and says how many entries were omitted.
    pub(crate) async fn get_brief_target(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::GetTargetRequest,
    ) -> Result<wire::ReadTargetResponse, WireError> {
        let target = self.resolve_target(&caller, &request.target)?;
        let shard = self.shards.shard_of(&target);
        let read = |state: &State, now| {
            let view = state.borrowed_view(&target, now)?;
            Some(wire::ReadTargetResponse {
                omitted: Some(omitted(view.policy, Some(&caller))),
                target: Some(write_view(&brief_view(view), shard, state, &caller)),
            })
        };
        let found = self.read_shard(&target, read).await?;
        found.ok_or_else(|| self.unknown(&caller, &target))
    }

    /// Lists a policy's versions like [`Admin::list_versions`], but omits their large tables (entries for single
    /// tenants, and most prices), and says for each how many entries were omitted.
    pub(crate) async fn list_brief_versions(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::ListVersionsRequest,
    ) -> Result<wire::ReadVersionsResponse, WireError> {
        let target = self.resolve_target(&caller, &request.target)?;
        let found = self.read_shard(&target, |state, now| state.versions(&target, now));
        let mut found = found.await?.ok_or_else(|| self.unknown(&caller, &target))?;
        let mut answer = wire::ReadVersionsResponse::default();
        for version in &mut found {
            answer.omitted.push(omitted(&version.policy, Some(&caller)));
            version.policy = brief(&version.policy);
        }
        answer.versions = convert::target::write_versions(&found).versions;
        Ok(answer)
    }
}

/// Removes the large tables (entries for single tenants, and most prices) from a policy in place, and returns how many
/// entries were removed; none for `None`. It is for answers from a leader of an older release, which sends policies in
/// full.
pub(crate) fn abridge(policy: &mut Option<wire::Policy>) -> wire::Omitted {
    let Some(policy) = policy else {
        return wire::Omitted::default();
    };
    let whole = convert::policy::read_unchecked(policy);
    *policy = convert::policy::write(&brief(&whole));
    omitted(&whole, None)
}

fn brief_view(view: TargetView<&Policy>) -> TargetView {
    TargetView {
        policy: brief(view.policy),
        name: view.name,
        version: view.version,
        limits: view.limits,
        priorities: view.priorities,
        tenants: view.tenants,
        grants: view.grants,
        waiting: view.waiting,
        held_for: view.held_for,
        returns_percent: view.returns_percent,
        reply_window: view.reply_window,
        reply_window_max: view.reply_window_max,
        loans: view.loans,
        accounts: view.accounts,
        provider_accounts: view.provider_accounts,
        waits: view.waits,
        upstreams: view.upstreams,
    }
}

/// Copies a policy without its large tables: the weights of tenants, the members of tiers, the caps for single tenants
/// or label values, and the prices of all but the first [`BRIEF_PRICED_VALUES_MAX`] values of the target and of each upstream.
fn brief(policy: &Policy) -> Policy {
    let scoped = policy.scoped_limits.iter().map(|limit| ScopedLimit {
        caps: BTreeMap::new(),
        name: limit.name.clone(),
        dimension: limit.dimension.clone(),
        zone: limit.zone.clone(),
        each: limit.each.clone(),
        only: limit.only.clone(),
        inherits: limit.inherits.clone(),
        tier_caps: limit.tier_caps.clone(),
        notify_at: limit.notify_at.clone(),
        ..*limit
    });
    let (prices, price_details, price_aliases) =
        brief_prices(&policy.prices, &policy.price_details, &policy.price_aliases);
    let tiers = policy.tiers.keys().map(|it| (it.clone(), BTreeSet::new()));
    Policy {
        tenant_weights: BTreeMap::new(),
        scoped_limits: scoped.collect(),
        tiers: tiers.into_tree(),
        prices,
        price_details,
        price_aliases,
        limits: policy.limits.clone(),
        priorities: policy.priorities.clone(),
        home: policy.home.clone(),
        provider: policy.provider.clone(),
        provider_limits: policy.provider_limits.clone(),
        ledger_label: policy.ledger_label.clone(),
        upstreams: policy.upstreams.iter().map(brief_upstream).collect(),
        ..*policy
    }
}

fn brief_upstream(upstream: &Upstream) -> Upstream {
    let (prices, price_details, price_aliases) = brief_prices(
        &upstream.prices,
        &upstream.price_details,
        &upstream.price_aliases,
    );
    Upstream {
        name: upstream.name.clone(),
        profile: upstream.profile.clone(),
        models: upstream.models.clone(),
        spill_after: upstream.spill_after,
        only: upstream.only.clone(),
        provider_limits: upstream.provider_limits.clone(),
        prices,
        price_details,
        price_aliases,
    }
}

/// The first [`BRIEF_PRICED_VALUES_MAX`] entries of one table of prices, their details, and the aliases for which there is room
/// beside them. If it has any of those, it has all entries.
fn brief_prices(
    prices: &Prices,
    details: &Details,
    aliases: &Aliases,
) -> (Prices, Details, Aliases) {
    let first = prices.iter().map(|(label, values)| {
        let first = values.iter().take(BRIEF_PRICED_VALUES_MAX);
        let first = first.map(|(value, prices)| (value.clone(), prices.clone()));
        (label.clone(), first.collect())
    });
    let first: Prices = first.collect();
    let kept = first.values().flat_map(BTreeMap::keys);
    let details = kept.filter_map(|name| Some((name.clone(), details.get(name)?.clone())));
    let details: Details = details.collect();
    let entries: usize = prices.values().map(BTreeMap::len).sum();
    let aliases = (aliases.iter()).take(BRIEF_PRICED_VALUES_MAX.saturating_sub(entries));
    let aliases = aliases.map(|(alias, name)| (alias.clone(), name.clone()));
    (first, details, aliases.collect())
}

/// The number of entries and aliases that [`brief_prices`] omits.
fn omitted_prices(prices: &Prices, aliases: &Aliases) -> u64 {
    let entries: usize = prices.values().map(BTreeMap::len).sum();
    (entries + aliases.len()).saturating_sub(BRIEF_PRICED_VALUES_MAX) as u64
}

/// Counts, by table, the entries that [`brief`] omits from a policy: tenants' weights, tiers' members, single caps and
/// prices. For a `caller` who may see only some tenants, it counts only the entries that this caller would be shown.
fn omitted(policy: &Policy, caller: Option<&Caller>) -> wire::Omitted {
    let confined = caller.filter(|it| !it.sees_all_tenants());
    let count = |tenants: &mut dyn ExactSizeIterator<Item = &str>| match confined {
        Some(caller) => tenants.filter(|it| caller.sees_tenant(it)).count() as u64,
        None => tenants.len() as u64,
    };
    let tiers = policy.tiers.iter().map(|(tier, tenants)| {
        (
            tier.to_string(),
            count(&mut tenants.iter().map(|it| it.as_str())),
        )
    });
    let names_tenants =
        |it: &ScopedLimit| it.each.as_ref().map(LabelName::as_str) == Some(LabelName::TENANT);
    let limits = policy.scoped_limits.iter();
    let caps = limits
        .filter(|it| confined.is_none() || names_tenants(it))
        .map(|limit| {
            (
                limit.name.to_string(),
                count(&mut limit.caps.keys().map(|it| it.as_str())),
            )
        });
    let upstreams = policy.upstreams.iter();
    let of_upstreams = upstreams.map(|it| omitted_prices(&it.prices, &it.price_aliases));
    let mut omitted = wire::Omitted {
        entries: 0,
        tenant_weights: count(&mut policy.tenant_weights.keys().map(|it| it.as_str())),
        tier_members: tiers.filter(|it| it.1 > 0).into_tree(),
        caps: caps.filter(|it| it.1 > 0).into_tree(),
        priced_values: omitted_prices(&policy.prices, &policy.price_aliases)
            + of_upstreams.sum::<u64>(),
    };
    let named: u64 = omitted
        .tier_members
        .values()
        .chain(omitted.caps.values())
        .sum();
    omitted.entries = named + omitted.tenant_weights + omitted.priced_values;
    omitted
}

//! What tables and JSON conclude from targets, policies and explanations.

use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::IntoTree as _;
use weir_admission::{DimensionName, LabelName, ProviderName};
use weir_client::LedgerRow;
use weir_policy::{followed_limits, has_prices, priced_dimensions};
use weir_proto::spelling::composed;
use weir_proto::v1 as wire;
use weir_proto::v1::admit_response::Decision;

/// The warning for a tenant's reset, below feature level 5, of a limit that a restore has closed.
pub fn stays_closed(limit: &str) -> String {
    format!(
        "below feature level 5, a reset forgets the tenant's use but does not open limit {limit:?}, which a restore has closed; \
         run `weir ctl upgrade`, and then reset it"
    )
}

/// What happened at a target between two samples.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Activity {
    /// The later sample.
    pub target: wire::Target,
    /// The shard's leader, if there is one.
    pub leader: Option<u64>,
    /// Asks that were admitted.
    pub admitted: u64,
    /// Asks that were deferred.
    pub deferred: u64,
    /// Asks that were rejected.
    pub rejected: u64,
    /// Calls that the provider answered with 429.
    pub throttled: u64,
}

impl Activity {
    /// The difference of two samples. It is zero without a sample `before`, and if the counts have fallen: they restart
    /// once a removed target is forgotten.
    pub fn between(
        before: Option<&wire::Target>,
        now: &wire::Target,
        leader: Option<u64>,
    ) -> Activity {
        let since = |count: fn(&wire::PriorityUse) -> u64| {
            let sum = |target: &wire::Target| target.priorities.iter().map(count).sum::<u64>();
            before.map_or(0, |before| sum(now).saturating_sub(sum(before)))
        };
        Activity {
            target: now.clone(),
            leader,
            admitted: since(|priority| priority.admitted),
            deferred: since(|priority| priority.deferred),
            rejected: since(|priority| priority.rejected),
            throttled: since(|priority| priority.throttled),
        }
    }
}

/// The limit that defers or rejects a call, if one does.
pub fn binding_limit(decision: Option<&Decision>) -> Option<&str> {
    let limit = match decision {
        Some(Decision::Deferred(deferred)) => deferred.limit.as_str(),
        Some(Decision::Rejected(rejected)) => rejected.limit.as_str(),
        Some(Decision::Admitted(_)) | None => "",
    };
    Some(limit).filter(|limit| !limit.is_empty())
}

/// Microseconds until the earliest start by one limit; `None` if the cost is above what it ever allows.
pub fn earliest_by(decision: Option<&Decision>, limit: &wire::LimitAhead) -> Option<u64> {
    let never = match decision {
        Some(Decision::Rejected(rejected)) => {
            rejected.reason() == wire::RejectReason::NeverFits && rejected.limit == limit.name
        }
        Some(Decision::Admitted(_) | Decision::Deferred(_)) | None => false,
    };
    (!never).then_some(limit.earliest_in_us)
}

/// The provider account that counts the calls with these labels; `None` if the target has none for them.
pub fn provider_account_of<'a>(
    target: &'a wire::Target,
    labels: &BTreeMap<String, String>,
) -> Option<&'a wire::ProviderAccount> {
    let label = |name| {
        let value = labels.get(name)?;
        Some(composed(value).into_owned())
    };
    let provider = match target.policy.as_ref()?.provider.as_deref()? {
        ProviderName::ANY => label(LabelName::PROVIDER).unwrap_or_default(),
        provider => provider.to_owned(),
    };
    let model = label(LabelName::MODEL);
    let has_model = |account: &wire::ProviderAccount| match &model {
        Some(model) => account.models.contains(model),
        None => account.models.is_empty(),
    };
    let mut accounts = target.provider_accounts.iter();
    accounts.find(|account| account.provider == provider && has_model(account))
}

/// The labels of an explained call, with the upstream that is chosen for it as its `provider`.
pub fn labels_at_chosen(
    request: &wire::ExplainRequest,
    answer: &wire::ExplainResponse,
) -> BTreeMap<String, String> {
    let mut labels = request.labels.clone();
    let chosen = answer.upstreams.iter().find(|it| it.chosen);
    labels.extend(chosen.map(|it| (LabelName::PROVIDER.to_owned(), it.name.clone())));
    labels
}

/// The dimensions that a policy counts or prices, and the usual four if it has a provider.
pub fn dimensions(policy: &wire::Policy) -> BTreeSet<&str> {
    let plain = policy.limits.iter().map(|limit| &limit.dimension);
    let scoped = policy.scoped_limits.iter().map(|limit| &limit.dimension);
    let priced = priced_dimensions(policy);
    let money = has_prices(policy).then_some(DimensionName::MICRO_USD);
    let followed = followed_limits(policy).map(|limit| &limit.dimension);
    let usual = policy
        .provider
        .iter()
        .flat_map(|_| DimensionName::OF_PROVIDERS);
    let named = plain.chain(scoped).chain(followed).chain(priced);
    named
        .map(String::as_str)
        .chain(money)
        .chain(usual)
        .into_tree()
}

/// The dimensions of a policy that a call may name: under prices, its cost in money follows from the others.
pub fn cost_dimensions(policy: &wire::Policy) -> BTreeSet<&str> {
    let mut dimensions = dimensions(policy);
    if has_prices(policy) {
        dimensions.remove(DimensionName::MICRO_USD);
    }
    dimensions
}

/// All that a target's ledger has booked, less the estimates that it has reversed.
pub fn booked_pico_usd(accounts: &wire::Accounts) -> u128 {
    let booked: u128 = accounts.booked_pico_usd.parse().unwrap_or(0);
    booked.saturating_sub(reversed_pico_usd(accounts))
}

/// The estimates that corrections have reversed in a target's ledger.
pub fn reversed_pico_usd(accounts: &wire::Accounts) -> u128 {
    accounts.reversed_pico_usd.parse().unwrap_or(0)
}

/// The sum of some rows of a ledger, less their refunds.
pub fn net_pico_usd(rows: &[LedgerRow]) -> i128 {
    let totals = rows.iter().map(LedgerRow::net_pico_usd);
    totals.fold(0, i128::saturating_add)
}

/// Pico-USD as a plain number of dollars, such as `0.25` or `-1.50`.
pub fn signed_usd(pico_usd: i128) -> String {
    let sign = if pico_usd < 0 { "-" } else { "" };
    let usd = weir_proto::money::decimal(pico_usd.unsigned_abs(), weir_proto::money::PICO);
    format!("{sign}{usd}")
}

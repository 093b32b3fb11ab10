//! The weights by which clients draw the upstream of a routed call in an outage. A node sends them with a target.
//!
//! Upstreams with equal `spill_after` share the calls to a model in proportion to their caps. All of them are measured in the
//! same way, by the best measure that the most of them have.

use crate::spelling::composed;
use crate::v1::{
    AdmitRequest, Policy, ProviderAccount, ProviderLimit, Target, Upstream, UpstreamWeight,
};
use std::collections::BTreeSet;
use weir_admission::lean::IntoTree as _;
use weir_admission::{DimensionName, HomeCandidate, LabelValue};

/// Some providers limit only input and output apart, and input is then the larger part.
const TOKENS: &[&str] = &[DimensionName::TOKENS, DimensionName::INPUT_TOKENS];
const REQUESTS: &[&str] = &[DimensionName::REQUESTS];
const MILLION: f64 = 1e6;

/// An upstream's size by each measure, the best first.
type Sizes = [Option<f64>; 5];

/// The rows of [`Target::weights`]. A model has one only where it differs from the row for all others, or another name
/// would match it. Rows are in the order of their names, so the last one that matches a model is the nearest.
pub fn of(target: &Target) -> Vec<UpstreamWeight> {
    let Some(policy) = &target.policy else {
        return Vec::new();
    };
    let followed = target.provider_accounts.iter().flat_map(|it| &it.models);
    let limits = policy.upstreams.iter().flat_map(|it| &it.provider_limits);
    let limits = limits.chain(&policy.provider_limits);
    let declared = limits.flat_map(|it| it.only.values().flat_map(|it| &it.names));
    let models = followed.chain(declared).map(String::as_str);
    let models: BTreeSet<&str> = models.chain([""]).into_tree();
    let others = rows_for(target, policy, LabelValue::OTHERS);
    let mut rows = others.clone();
    for &model in &models {
        let fits = |name: &&str| *name != model && matches(name, model);
        let is_covered = models.iter().any(fits);
        let numbers = |it: &UpstreamWeight| (it.weight, it.weight_without_tokens, it.tokens_cap);
        let pairs = rows_for(target, policy, model).into_iter().zip(&others);
        let own = pairs.filter(|(own, usual)| is_covered || numbers(own) != numbers(usual));
        rows.extend(own.map(|(own, _)| own));
    }
    rows
}

/// The row for a model at an upstream, among the `rows` of [`of`]. The model is empty for a call that names none.
pub fn row_of<'a>(
    rows: &'a [UpstreamWeight],
    upstream: &str,
    model: &str,
) -> Option<&'a UpstreamWeight> {
    let model = composed(model);
    let rows = || rows.iter().filter(|it| it.upstream == upstream);
    let own = rows().find(|it| composed(&it.model) == model);
    own.or_else(|| {
        rows().rfind(|it| it.model == LabelValue::OTHERS || matches(&composed(&it.model), &model))
    })
}

impl UpstreamWeight {
    /// Which of its two weights counts for a call.
    pub fn for_call(&self, call: &AdmitRequest) -> u32 {
        let has = |name: &&str| call.cost.contains_key(*name) || call.cost_max.contains_key(*name);
        if TOKENS.iter().any(has) {
            self.weight
        } else {
            self.weight_without_tokens
        }
    }
}

/// One row for each upstream, in the policy's order.
fn rows_for(target: &Target, policy: &Policy, model: &str) -> Vec<UpstreamWeight> {
    let upstreams = policy.upstreams.iter();
    let all = Vec::from_iter(upstreams.map(|it| Capacity::of(target, policy, it, model)));
    let sizes = |tokens| Vec::from_iter(all.iter().map(|it| it.sizes(tokens)));
    let (with_tokens, without_tokens) = (sizes(TOKENS), sizes(&[]));
    let row = |own: &Capacity<'_>| {
        let is_peer = |it: &Capacity<'_>| {
            it.upstream.spill_after_us == own.upstream.spill_after_us
                && (it.serves_model || it.upstream.name == own.upstream.name)
        };
        let part = |tokens, sizes: &[Sizes]| {
            let peers = all.iter().zip(sizes).filter(|it| is_peer(it.0));
            part_among(own.sizes(tokens), &Vec::from_iter(peers.map(|it| *it.1)))
        };
        UpstreamWeight {
            upstream: own.upstream.name.clone(),
            model: model.to_owned(),
            weight: part(TOKENS, &with_tokens),
            weight_without_tokens: part(&[], &without_tokens),
            tokens_cap: own.tokens_cap(),
        }
    };
    all.iter().map(row).collect()
}

/// What is known of an upstream's size for one model.
struct Capacity<'a> {
    upstream: &'a Upstream,
    serves_model: bool,
    account: Option<&'a ProviderAccount>,
    declared: Vec<(&'a ProviderLimit, u64)>,
    slots: Option<u64>,
}

impl<'a> Capacity<'a> {
    fn of(target: &'a Target, policy: &'a Policy, upstream: &'a Upstream, model: &str) -> Self {
        let account = target.provider_accounts.iter().find(|it| {
            let is_unlabelled = it.models.is_empty() && model.is_empty();
            it.provider == upstream.name
                && (is_unlabelled || it.models.iter().any(|it| it == model))
        });
        let whole = target.upstreams.iter().find(|it| it.name == upstream.name);
        let is_any = matches!(model, "" | LabelValue::OTHERS) || upstream.models.is_empty();
        Capacity {
            upstream,
            serves_model: is_any || lists(&upstream.models, model),
            account,
            declared: declared_for(policy, upstream, model),
            slots: whole.and_then(|it| it.slots),
        }
    }

    /// See [`HomeCandidate::tokens_cap`].
    fn tokens_cap(&self) -> Option<u64> {
        let named = (self.declared.iter()).map(|(it, _)| (&*it.dimension, it.cap, it.per_us));
        let followed = self.account.into_iter().flat_map(|it| &it.limits);
        let reported = followed.map(|it| (&*it.dimension, it.reported, it.per_us));
        HomeCandidate::tokens_cap_of(named.chain(reported))
    }

    /// Its sizes for calls that use these dimensions of `tokens`. A cap that only the search has found shows how busy it has been.
    fn sizes(&self, tokens: &[&str]) -> Sizes {
        [
            self.least_rate(tokens, false),
            self.slots.map(|it| it as f64),
            self.least_rate(tokens, true),
            self.least_rate(REQUESTS, false),
            self.least_rate(REQUESTS, true),
        ]
    }

    /// The least units a microsecond that its account allows in these dimensions, or that the policy would allow a new account.
    fn least_rate(&self, dimensions: &[&str], takes_found: bool) -> Option<f64> {
        let rate = |dimension: &str, cap: u64, per_us: u64| {
            let counts = dimensions.contains(&dimension) && cap > 0 && per_us > 0;
            counts.then(|| cap as f64 / per_us as f64)
        };
        let declared = || self.declared.iter();
        let Some(account) = self.account else {
            let rates = declared().filter_map(|(it, cap)| rate(&it.dimension, *cap, it.per_us));
            return rates.reduce(f64::min);
        };
        let counted = account.limits.iter().filter(|it| {
            takes_found || it.reported > Some(0) || declared().any(|(own, _)| own.name == it.name)
        });
        let rates = counted.filter_map(|it| rate(&it.dimension, it.cap, it.per_us));
        rates.reduce(f64::min)
    }
}

/// An upstream's part among its peers, in millionths. An upstream that lacks the measure counts as the mean.
fn part_among(own: Sizes, peers: &[Sizes]) -> u32 {
    let measures = own.into_iter().enumerate().map(|(at, own)| {
        let known = peers.iter().filter_map(|it| *it.get(at)?);
        (known.clone().count(), known.sum::<f64>(), own)
    });
    let usable = measures.filter(|(_, sum, _)| *sum > 0.0);
    let best = usable.min_by_key(|(count, ..)| std::cmp::Reverse(*count));
    let of_mean = best.and_then(|(count, sum, own)| Some(own? * count as f64 / sum));
    (of_mean.unwrap_or(1.0) / peers.len() as f64 * MILLION).round() as u32
}

fn lists(names: &[String], model: &str) -> bool {
    !model.is_empty() && names.iter().any(|it| matches(it, model))
}

fn matches(name: &str, model: &str) -> bool {
    LabelValue::new(name).is_ok_and(|it| it.matches(model))
}

/// True if an upstream's `own` limits have one for all models in place of this one of the target. The upstream then says where
/// to start, and the lower cap holds.
pub fn is_replaced(limit: &ProviderLimit, own: &[ProviderLimit]) -> bool {
    own.iter().any(|it| {
        it.only.is_empty() && it.dimension == limit.dimension && it.per_us == limit.per_us
    })
}

/// The provider's limits that the policy names for a model, each with the cap at which a new account starts, if it has one.
fn declared_for<'a>(
    policy: &'a Policy,
    upstream: &'a Upstream,
    model: &str,
) -> Vec<(&'a ProviderLimit, u64)> {
    let own = &upstream.provider_limits;
    let of_upstream = own.iter().map(|it| (it, it.start_cap.or(it.cap)));
    let of_target = policy.provider_limits.iter().map(|it| {
        let start_cap = it.start_cap.filter(|_| !is_replaced(it, own));
        (it, start_cap.or(it.cap))
    });
    let all = of_upstream.chain(of_target);
    let selected = all.filter(|(it, _)| it.only.values().all(|it| lists(&it.names, model)));
    Vec::from_iter(selected.filter_map(|(it, cap)| Some((it, cap.filter(|cap| *cap > 0)?))))
}

//! The upstream of a routed call in an outage, which the client draws in the modes `open` and `local`.
//!
//! The draw is among the upstreams with the least `spill_after`, each with a chance in proportion to the calls of this size that its
//! last known caps allow. A call with an affinity draws by that, so that a conversation stays in one place.

use super::scoped::{label, matches, prices_of, selects};
use super::{Charge, Counts, LocalShares, Shares, followed, is_shared_slots};
use std::collections::BTreeMap;
use weir_admission::limits::PROVIDER_USUAL_PERIOD;
use weir_admission::{LabelName, TargetName};
use weir_proto::spelling::composed;
use weir_proto::v1::{AdmitRequest, Names, Policy, Upstream};

/// The weight of one call a minute, so that upstreams which allow less than that still differ.
const WEIGHT_OF_ONE_CALL: u128 = 1_000;
/// The greatest weight. Those of all upstreams of a call fit into 64 bits together.
const WEIGHT_MAX: u64 = 1 << 56;
/// 2^64 over the golden ratio, by which the cluster spreads affinities too.
const AFFINITY_MIXER: u64 = 0x9e37_79b9_7f4a_7c15;
/// Every cluster that routes also matches names by patterns.
const HAS_PATTERNS: bool = true;

/// One way in which a call can go out without a decision.
#[derive(Debug)]
pub(crate) struct Candidate {
    /// The call as it is reported. A routed one has its upstream as the label `provider`, and names no others.
    pub(crate) call: AdmitRequest,
    /// Whether it is avoided, and its `spill_after` in microseconds. It is used only if none of a lower rank ever can be.
    pub(crate) rank: (bool, u64),
}

/// A routed call as one that names this upstream as its `provider`.
pub(crate) fn at_upstream(call: &AdmitRequest, upstream: &str) -> AdmitRequest {
    let mut call = AdmitRequest {
        upstreams: Vec::new(),
        avoid: Vec::new(),
        affinity: 0,
        ..call.clone()
    };
    (call.labels).insert(LabelName::PROVIDER.to_owned(), upstream.to_owned());
    call
}

impl LocalShares {
    /// The candidates of a call in the order in which to try them. A call that is not routed has one. It is empty if no upstream of
    /// the last known policy is for the call. Without a policy, all that the call lists have the same chance.
    pub(crate) fn candidates(
        &self,
        target: &TargetName,
        call: AdmitRequest,
        random: impl FnOnce() -> u64,
    ) -> Vec<Candidate> {
        if call.upstreams.is_empty() {
            let rank = (false, 0);
            return vec![Candidate { call, rank }];
        }
        let shares = self.targets.get(target);
        let shares = shares.filter(|it| it.policy_version.is_some());
        let candidate = |name: &str, spill_after_us: u64| Candidate {
            call: at_upstream(&call, name),
            rank: (has_name(&call.avoid, name), spill_after_us),
        };
        let mut all = match shares {
            Some(Shares { policy, .. }) => {
                let upstreams = policy.upstreams.iter();
                let matching = upstreams.filter(|it| is_for(it, &call, policy));
                Vec::from_iter(matching.map(|it| candidate(&it.name, it.spill_after_us)))
            }
            None => Vec::from_iter(call.upstreams.iter().map(|it| candidate(it, 0))),
        };
        let is_priced = |it: &Candidate| {
            shares.is_some_and(|known| prices_of(&it.call, &known.policy, HAS_PATTERNS).is_some())
        };
        // If none is, the target has no prices, or the call may be one that generates nothing.
        if all.iter().any(is_priced) {
            all.retain(is_priced);
        }
        all.sort_by_key(|it| it.rank);
        let is_off = shares.is_some_and(|it| it.policy.affinity_wait_us == Some(0));
        let point = if call.affinity == 0 || is_off {
            random()
        } else {
            call.affinity.wrapping_mul(AFFINITY_MIXER)
        };
        for equals in all.chunk_by_mut(|one, next| one.rank == next.rank) {
            let weights = shares.map_or_else(|| vec![1; equals.len()], |it| it.weights(equals));
            equals.rotate_left(drawn(&weights, point));
        }
        all
    }
}

impl Shares {
    /// The slots of the candidates if all have some, and otherwise their rates. One without a rate counts as the mean of the others.
    fn weights(&self, candidates: &[Candidate]) -> Vec<u64> {
        let charges = candidates
            .iter()
            .map(|it| Charge::of(&it.call, &self.policy, HAS_PATTERNS));
        let charges = Vec::from_iter(charges);
        let slots: Option<Vec<u64>> = charges.iter().map(|it| self.slots_for(it)).collect();
        if let Some(slots) = slots {
            return slots;
        }
        let rates = Vec::from_iter(charges.iter().map(|it| self.rate_for(it)));
        let known = || rates.iter().flatten();
        let mean = known().sum::<u64>().checked_div(known().count() as u64);
        Vec::from_iter(rates.iter().map(|it| it.or(mean).unwrap_or(1)))
    }

    /// The smallest cap of the limits of slots that count a call because of its upstream.
    fn slots_for(&self, charge: &Charge<'_>) -> Option<u64> {
        let limits = self.policy.scoped_limits.iter();
        let own = limits.filter(|it| is_shared_slots(it) && selects_upstreams(&it.only));
        let counting = own.filter(|it| charge.counted(&it.dimension, &it.only) > 0);
        counting.map(|it| it.cap.min(WEIGHT_MAX)).min()
    }

    /// The weight of the calls a minute that the tightest limit of a call's upstream allows.
    fn rate_for(&self, charge: &Charge<'_>) -> Option<u64> {
        let account = followed::account_of(&self.accounts, charge.call, &self.policy);
        let own = self.limits.iter().filter(|it| {
            it.counts == account || (it.counts == Counts::All && selects_upstreams(&it.only))
        });
        let rates = own.filter_map(|it| {
            let units = u128::from(charge.counted(&it.dimension, &it.only));
            let allowed = u128::from(it.cap) * u128::from(PROVIDER_USUAL_PERIOD);
            (allowed * WEIGHT_OF_ONE_CALL).checked_div(units * u128::from(it.per_us))
        });
        let rate = u64::try_from(rates.min()?).unwrap_or(WEIGHT_MAX);
        Some(rate.clamp(1, WEIGHT_MAX))
    }
}

fn selects_upstreams(only: &BTreeMap<String, Names>) -> bool {
    only.contains_key(LabelName::PROVIDER)
}

/// The position of the weight whose part of all 64-bit numbers has the `point`.
fn drawn(weights: &[u64], point: u64) -> usize {
    let total: u128 = weights.iter().copied().map(u128::from).sum();
    let (mark, mut end) = ((u128::from(point) * total) >> u64::BITS, 0_u128);
    let found = weights.iter().position(|weight| {
        end += u128::from(*weight);
        mark < end
    });
    found.unwrap_or(0)
}

fn has_name(names: &[String], name: &str) -> bool {
    names.iter().any(|it| composed(it) == composed(name))
}

/// True if the call lists the upstream, and its `models` and `only` let the call in.
fn is_for(upstream: &Upstream, call: &AdmitRequest, policy: &Policy) -> bool {
    let model = label(call, LabelName::MODEL);
    let is_any = model.is_empty() || upstream.models.is_empty();
    has_name(&call.upstreams, &upstream.name)
        && (is_any || upstream.models.iter().any(|it| matches(it, model)))
        && selects(&upstream.only, call, policy, HAS_PATTERNS)
}

//! The upstream of a routed call in an outage, which the client draws in the modes `open` and `local`.
//!
//! The draw is among the upstreams with the least `spill_after`, by the target's last known weights, or else evenly. A call with
//! an affinity goes to the home that the cluster would give it. The TypeScript and Go clients have to draw alike.

use super::scoped::{label, matches, prices_of, selects};
use super::{LocalShares, Shares};
use crate::outage::spent::at_upstream;
use std::collections::BTreeSet;
use weir_admission::lean::IntoTree as _;
use weir_admission::{HomeCandidate, LabelName, TargetName, home_among};
use weir_proto::spelling::composed;
use weir_proto::v1::{AdmitRequest, Policy, Upstream, UpstreamWeight};
use weir_proto::weights;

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
            None => {
                let names: BTreeSet<&str> = call.upstreams.iter().map(String::as_str).into_tree();
                Vec::from_iter(names.into_iter().map(|it| candidate(it, 0)))
            }
        };
        let is_priced = |it: &Candidate| {
            shares.is_some_and(|known| prices_of(&it.call, &known.prices, HAS_PATTERNS).is_some())
        };
        // If none is, the target has no prices, or the call may be one that generates nothing.
        if all.iter().any(is_priced) {
            all.retain(is_priced);
        }
        all.sort_by_key(|it| it.rank);
        let is_off = shares.is_some_and(|it| it.policy.affinity_wait_us == Some(0));
        let affinity = if is_off { 0 } else { call.affinity };
        let is_equal = |one: &Candidate, next: &Candidate| one.rank == next.rank;
        let ranks = all.chunk_by(is_equal);
        let homes = ranks.map(|it| home_in(it, &all, shares, affinity));
        let (homes, point) = (Vec::from_iter(homes), random());
        for (equals, home) in all.chunk_by_mut(is_equal).zip(homes) {
            let first = home.unwrap_or_else(|| {
                let weight = |it: &Candidate| Some(shares?.row_for(&it.call)?.for_call(&it.call));
                let weights = equals.iter().map(|it| weight(it).map_or(1.0, f64::from));
                drawn(&Vec::from_iter(weights), point)
            });
            equals.rotate_left(first);
        }
        all
    }

    /// A routed call at each upstream where this limit may have kept it out.
    pub(crate) fn counted_by(
        &self,
        limit: &str,
        target: &TargetName,
        call: &AdmitRequest,
    ) -> Vec<AdmitRequest> {
        let preferred = |known: &LocalShares| {
            let all = known.candidates(target, call.clone(), || 0);
            let is_avoided = all.iter().all(|it| it.rank.0);
            let left = all.into_iter().filter(|it| it.rank.0 == is_avoided);
            Vec::from_iter(left.map(|it| it.call))
        };
        let mut counted = preferred(self);
        if let Some(shares) = self.targets.get(target)
            && let Some(only) = shares.selectors.get(limit)
        {
            counted.retain(|it| selects(only, it, &shares.policy, HAS_PATTERNS));
        }
        if counted.is_empty() {
            // The policy has changed since it was read.
            return preferred(&LocalShares::new(0));
        }
        counted
    }
}

/// The position of the affinity's home among candidates of equal rank. Avoiding changes no sizes, so all with their
/// `spill_after` count for those.
fn home_in(
    equals: &[Candidate],
    all: &[Candidate],
    shares: Option<&Shares>,
    affinity: u64,
) -> Option<usize> {
    let (is_avoided, spill_after) = equals.first()?.rank;
    let is_other = |it: &&Candidate| it.rank == (!is_avoided, spill_after);
    let others = all.iter().filter(is_other);
    let calls = equals.iter().chain(others).map(|it| &it.call);
    let named = Vec::from_iter(calls.map(|it| (composed(label(it, LabelName::PROVIDER)), it)));
    let peers = Vec::from_iter(named.iter().map(|(name, call)| HomeCandidate {
        name,
        tokens_cap: shares.and_then(|it| it.row_for(call)?.tokens_cap),
        slots: shares.and_then(|it| it.slots_for(call)),
    }));
    home_among(affinity, &peers, |at| at < equals.len())
}

impl Shares {
    /// The row for the call's model at its upstream.
    fn row_for(&self, call: &AdmitRequest) -> Option<&UpstreamWeight> {
        let upstream = label(call, LabelName::PROVIDER);
        weights::row_of(&self.weights, upstream, label(call, LabelName::MODEL))
    }

    fn slots_for(&self, call: &AdmitRequest) -> Option<u64> {
        let name = label(call, LabelName::PROVIDER);
        self.upstreams.iter().find(|it| it.name == name)?.slots
    }
}

/// The position of the weight whose part of all 64-bit numbers has the `point`.
fn drawn(weights: &[f64], point: u64) -> usize {
    let bits = f64::MANTISSA_DIGITS;
    let part = (point >> (u64::BITS - bits)) as f64 / (1_u64 << bits) as f64;
    let mut rest = part * weights.iter().sum::<f64>();
    let found = weights.iter().position(|weight| {
        rest -= *weight;
        rest < 0.0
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

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;
    use weir_proto::v1::{FollowedLimit, ProviderAccount, Target, UpstreamUse};

    /// The upstream `a` has three times the tokens of `b`, and a ninth of its requests.
    fn target(reported: Option<u64>, slots: [Option<u64>; 2]) -> Target {
        let mut policy = Policy {
            provider: Some("any".into()),
            ..Policy::default()
        };
        let mut read = Target::default();
        let limit = |dimension: &str, cap: u64| FollowedLimit {
            dimension: dimension.into(),
            per_us: 1_000_000,
            cap,
            reported,
            ..FollowedLimit::default()
        };
        for ((name, tokens, requests), slots) in
            [("a", 300, 1), ("b", 100, 9)].into_iter().zip(slots)
        {
            policy.upstreams.push(Upstream {
                name: name.into(),
                ..Upstream::default()
            });
            read.upstreams.push(UpstreamUse {
                name: name.into(),
                slots,
                ..UpstreamUse::default()
            });
            read.provider_accounts.push(ProviderAccount {
                provider: name.into(),
                limits: vec![limit("tokens", tokens), limit("requests", requests)],
                ..ProviderAccount::default()
            });
        }
        read.policy = Some(policy);
        read.weights = weights::of(&read);
        read
    }

    #[test]
    fn the_rules_find_the_homes_that_all_clients_are_tested_with() {
        for line in include_str!("../../../conformance/homes.txt").lines() {
            let fields = Vec::from_iter(line.split('|'));
            let upstreams = Vec::from_iter(fields[1].split(' ').map(|it| {
                let parts = Vec::from_iter(it.split(':'));
                HomeCandidate {
                    name: parts[0],
                    tokens_cap: parts[1].parse().ok(),
                    slots: parts[2].parse().ok(),
                }
            }));
            let affinity = weir_proto::call::affinity_of(fields[0].as_bytes());
            let home = home_among(affinity, &upstreams, |_| true).unwrap();
            assert_eq!(upstreams[home].name, fields[2], "{line}");
        }
    }

    #[test]
    fn the_draw_goes_by_named_tokens_then_slots_then_found_tokens_then_requests() {
        let name = TargetName::new("t").unwrap();
        for (reported, slots, dimension, expected) in [
            (Some(500), [Some(1), Some(4)], "tokens", 750_usize),
            (None, [Some(1), Some(4)], "tokens", 200),
            (None, [Some(0), Some(4)], "tokens", 0),
            (None, [Some(1), None], "tokens", 750),
            (None, [None, None], "images", 100),
        ] {
            let mut shares = LocalShares::new(1);
            shares.note_policy(&name, 1, Instant::now());
            shares.learn(&name, &target(reported, slots));
            let call = AdmitRequest {
                cost: [(dimension.to_owned(), 1), ("requests".to_owned(), 1)].into(),
                upstreams: vec!["a".into(), "b".into()],
                ..AdmitRequest::default()
            };
            let to_a = (0..1_000_u64).filter(|at| {
                let drawn =
                    shares.candidates(&name, call.clone(), || u64::MAX / 2_000 * (2 * *at + 1));
                label(&drawn[0].call, LabelName::PROVIDER) == "a"
            });
            assert_eq!(to_a.count(), expected, "{reported:?} {slots:?} {dimension}");
        }
    }
}

//! Chooses the upstream of a routed call during an outage, by what this node's replica last knew.
//!
//! No queue tells where a call would finish first. So it is drawn among the upstreams with the least `spill_after`, by the
//! [weights] that clients get too. A node without a replica of the shard knows only the call's own lists, and draws evenly. A call with an affinity
//! goes to the home that the rules would give it.

use crate::delegate::admit::Admitting;
use crate::delegate::lock;
use crate::limits::OUTAGE_VIEW_FOR;
use crate::operation::normalize::{normalize_labels, tenant_under};
use crate::operation::priority::only;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::time::Instant;
use weir_admission::lean::Tree as _;
use weir_admission::{
    Amounts, DimensionName, EnforcedBy, Health, HomeCandidate, LabelName, LabelValue, Labels,
    LeftOut, Micros, Policy, PriorityName, ProviderAccount, Refusal, ScopedKind, ScopedLimit,
    Stamp, State, TargetName, TenantName, Upstream, UpstreamUse, home_among,
};
use weir_proto::error::WireError;
use weir_proto::spelling::composed;
use weir_proto::{convert, v1, weights};

/// An upstream that can serve a call.
#[derive(Clone, Debug, Default)]
pub(super) struct Candidate {
    pub(super) name: String,
    /// An answer of the cluster still keeps the call from going there.
    pub(super) is_held: bool,
    /// The policy's `affinity_wait` is 0.
    ignores_affinity: bool,
    reluctance: Reluctance,
    /// Its part of the calls, in millionths; 0 if that is unknown.
    weight: u32,
    /// See [`HomeCandidate::tokens_cap`].
    tokens_cap: Option<u64>,
    slots: Option<u64>,
}

/// Why a call would rather not go to an upstream, the gravest reason first. Only the candidates with the least are drawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Reluctance {
    /// A budget or a quota of our own for this upstream has no room for the call.
    is_spent: bool,
    /// Avoiding comes before the replica's knowledge of health, which no longer changes.
    is_avoided: bool,
    /// It was down, or held by its provider.
    is_stalled: bool,
    spill_after: Micros,
}

/// Draws one of the candidates with the least reluctance; `None` if all are held. The seed decides for a call without a home,
/// and equal seeds draw the same.
pub(super) fn draw(candidates: &[Candidate], affinity: u64, seed: u64) -> Option<&Candidate> {
    let free = candidates.iter().filter(|it| !it.is_held);
    let least = free.map(|it| it.reluctance).min()?;
    let is_best = |it: &Candidate| !it.is_held && it.reluctance == least;
    let peers = Vec::from_iter(
        candidates
            .iter()
            .filter(|it| !it.ignores_affinity && it.reluctance.spill_after == least.spill_after),
    );
    let names = Vec::from_iter(peers.iter().map(|it| composed(&it.name)));
    let homes = Vec::from_iter(peers.iter().zip(&names).map(|(it, name)| HomeCandidate {
        name,
        tokens_cap: it.tokens_cap,
        slots: it.slots,
    }));
    let home = home_among(affinity, &homes, |at| {
        peers.get(at).is_some_and(|it| is_best(it))
    });
    if let Some(at) = home {
        return peers.get(at).copied();
    }
    let best = Vec::from_iter(candidates.iter().filter(|it| is_best(it)));
    let weight = |it: &Candidate| u128::from(it.weight.max(1));
    let total: u128 = best.iter().map(|it| weight(it)).sum();
    // The golden ratio spreads any seeds evenly.
    let fraction = u128::from(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> u32::BITS);
    let (point, mut sum) = ((fraction * total) >> u32::BITS, 0);
    best.into_iter().find(|it| {
        sum += weight(it);
        point < sum
    })
}

/// The recent views of the targets whose calls were routed in an outage.
#[derive(Default)]
pub(super) struct LastKnown(Mutex<BTreeMap<TargetName, Arc<View>>>);

struct View {
    at: Instant,
    accounts: Vec<ProviderAccount>,
    upstreams: Vec<UpstreamUse>,
    weights: Vec<v1::UpstreamWeight>,
}

impl LastKnown {
    fn view(&self, state: &State, target: &TargetName, now: Stamp) -> Option<Arc<View>> {
        let is_fresh = |view: &View| view.at.elapsed() < OUTAGE_VIEW_FOR;
        let mut views = lock(&self.0);
        if let Some(view) = views.get(target).filter(|it| is_fresh(it)) {
            return Some(view.clone());
        }
        views.retain(|_, view| is_fresh(view));
        let whole = state.borrowed_view(target, now)?;
        let view = Arc::new(View {
            at: Instant::now(),
            weights: convert::target::write_weights(&whole),
            accounts: whole.provider_accounts,
            upstreams: whole.upstreams,
        });
        views.insert(target.clone(), view.clone());
        Some(view)
    }
}

impl Admitting<'_> {
    /// The upstreams that can serve the call, which has been vetted; none if it is not routed.
    ///
    /// # Errors
    /// The leader's refusal of a call that no upstream is for, if this node's replica can tell.
    pub(super) fn candidates(&self) -> Result<Vec<Candidate>, WireError> {
        let (terms, shards) = (&self.terms, &self.delegate.shards);
        let target = match TargetName::new(&terms.target) {
            Ok(target) if !terms.upstreams.is_empty() => target,
            Ok(_) | Err(_) => return Ok(Vec::new()),
        };
        let mut priority = terms.priority.clone();
        self.caller.confine_priority(&mut priority)?;
        let mut labels = labels_of(terms);
        // A replica that has not caught up leaves them as they are spelt.
        let _normalized = normalize_labels(shards, &target, &mut labels);
        // Holds end and windows reset also while the replica stands still.
        let (replica, now) = (
            shards.replica(self.watch.shard),
            shards.now(self.watch.shard),
        );
        let found = replica.and_then(|replica| {
            replica.peek(|state| {
                let (policy, now) = (state.policy(&target)?, now.max(state.now()));
                let call = RoutedCall {
                    state,
                    now,
                    target: &target,
                    policy,
                    terms,
                    priority: priority_under(policy, &priority)?,
                    labels: &labels,
                };
                let view = self.delegate.outages.last_known.view(state, &target, now)?;
                Some(call.candidates(&view))
            })
        });
        match found {
            Some(Ok(candidates)) => Ok(candidates),
            Some(Err(refusal)) if replica.is_some_and(|it| it.has_caught_up()) => {
                Err(WireError::from_refusal(refusal, &target, "cost"))
            }
            Some(Err(_)) | None => Ok(without_policy(terms)),
        }
    }

    /// The upstreams where this limit may have kept the routed call out, as a client finds them.
    pub(in crate::delegate) fn counted_by(&self, limit: &str) -> Vec<String> {
        let preferred = |all: Vec<Candidate>| {
            let is_avoided = all.iter().all(|it| it.reluctance.is_avoided);
            let left = (all.into_iter()).filter(|it| it.reluctance.is_avoided == is_avoided);
            Vec::from_iter(left.map(|it| it.name))
        };
        let mut counted = preferred(self.candidates().unwrap_or_default());
        let selected = self.peek(|state, target, _| {
            let mut limits = state.policy(target)?.scoped_limits.iter();
            let (label, names) = limits.find(|it| it.name.as_str() == limit)?.selector()?;
            (label.as_str() == LabelName::PROVIDER).then(|| names.clone())
        });
        if let Some(names) = selected.flatten() {
            counted.retain(|upstream| names.iter().any(|it| it.matches(upstream)));
        }
        if counted.is_empty() {
            // The replica has not caught up with the policy.
            return preferred(without_policy(&self.terms));
        }
        counted
    }
}

/// The candidates of a call whose policy is unknown.
fn without_policy(terms: &v1::AdmitRequest) -> Vec<Candidate> {
    let candidate = |name: &String| Candidate {
        name: name.clone(),
        reluctance: Reluctance {
            is_avoided: has(&terms.avoid, name),
            ..Reluctance::default()
        },
        ..Candidate::default()
    };
    terms.upstreams.iter().map(candidate).collect()
}

/// True if a caller's list has this name, in any spelling.
fn has(names: &[String], name: &str) -> bool {
    names.iter().any(|it| composed(it) == composed(name))
}

fn labels_of(terms: &v1::AdmitRequest) -> Labels {
    let labels = terms.labels.iter().filter_map(|(name, value)| {
        Some((LabelName::new(name).ok()?, LabelValue::new(value).ok()?))
    });
    Labels::new(labels.collect()).unwrap_or_default()
}

fn priority_under<'a>(policy: &'a Policy, named: &str) -> Option<&'a PriorityName> {
    let mut names = policy.priorities.iter().map(|it| &it.name);
    let found = names.find(|it| composed(it.as_str()) == composed(named));
    found.or_else(|| only(policy))
}

/// A routed call, with what a replica knows of its target.
struct RoutedCall<'a> {
    state: &'a State,
    now: Stamp,
    target: &'a TargetName,
    policy: &'a Policy,
    terms: &'a v1::AdmitRequest,
    priority: &'a PriorityName,
    labels: &'a Labels,
}

impl RoutedCall<'_> {
    fn candidates(&self, view: &View) -> Result<Vec<Candidate>, Refusal> {
        let (mut candidates, mut cause) = (Vec::new(), LeftOut::NotListed);
        for upstream in &self.policy.upstreams {
            match self.left_out(upstream) {
                Some(why) => cause = cause.max(why),
                None => candidates.push(self.candidate(upstream, view)),
            }
        }
        match self.policy.priced_label() {
            _ if !candidates.is_empty() => Ok(candidates),
            Some(label) if cause == LeftOut::Price => Err(Refusal::PriceUnknown {
                label: label.clone(),
                value: self.labels.get(label).cloned(),
            }),
            Some(_) | None => Err(Refusal::NoUpstream {
                cause,
                model: self.model().cloned(),
            }),
        }
    }

    fn model(&self) -> Option<&LabelValue> {
        self.labels.named(LabelName::MODEL)
    }

    fn left_out(&self, upstream: &Upstream) -> Option<LeftOut> {
        if !has(&self.terms.upstreams, upstream.name.as_str()) {
            Some(LeftOut::NotListed)
        } else if !upstream.serves_model(self.model()) {
            Some(LeftOut::Model)
        } else if !upstream.selects(self.priority, self.labels) {
            Some(LeftOut::Only)
        } else {
            (!self.policy.can_bill_at(upstream, self.labels)).then_some(LeftOut::Price)
        }
    }

    fn candidate(&self, upstream: &Upstream, view: &View) -> Candidate {
        let (name, model) = (&upstream.name, self.model());
        let account = view.accounts.iter().find(|it| {
            it.provider.as_ref() == Some(name)
                && model.map_or(it.models.is_empty(), |model| it.models.contains(model))
        });
        let whole = view.upstreams.iter().find(|it| it.name == *name);
        let row = weights::row_of(
            &view.weights,
            name.as_str(),
            model.map_or("", LabelValue::as_str),
        );
        Candidate {
            name: name.to_string(),
            is_held: false,
            ignores_affinity: self.policy.affinity_wait == 0,
            reluctance: Reluctance {
                is_spent: self.is_spent(name) == Some(true),
                is_avoided: has(&self.terms.avoid, name.as_str()),
                is_stalled: account
                    .is_some_and(|it| it.health == Health::Down || it.hold.is_some()),
                spill_after: upstream.spill_after,
            },
            weight: row.map_or(0, |it| it.for_call(self.terms)),
            tokens_cap: row.and_then(|it| it.tokens_cap),
            slots: whole.and_then(|it| it.slots),
        }
    }

    /// The units that the call uses at least. A provider counts a request, and input and output as tokens, also if the
    /// call does not name those.
    fn cost(&self, dimension: &DimensionName) -> u64 {
        let named = |name: &str| self.terms.cost.get(name).copied();
        let part = |name: &str| named(name).unwrap_or(0);
        named(dimension.as_str()).unwrap_or_else(|| match dimension.as_str() {
            DimensionName::REQUESTS => 1,
            DimensionName::TOKENS => {
                part(DimensionName::INPUT_TOKENS).saturating_add(part(DimensionName::OUTPUT_TOKENS))
            }
            _ => 0,
        })
    }

    /// Whether a fixed window of our own that counts only some upstreams, such as a budget for spillover, has no room for the
    /// call at this one. The leader's answers do not show that, since they name the limit that a call waits for elsewhere.
    fn is_spent(&self, upstream: &LabelValue) -> Option<bool> {
        let is_for_it = |limit: &&ScopedLimit| {
            let is_own = limit.enforce && limit.enforced_by == EnforcedBy::Us;
            let mut selectors = limit.only.iter();
            (is_own && limit.kind == ScopedKind::Fixed)
                && selectors.any(|(label, values)| {
                    label.as_str() == LabelName::PROVIDER && values.contains(upstream)
                })
        };
        let limits = Vec::from_iter(self.policy.scoped_limits.iter().filter(is_for_it));
        if limits.is_empty() {
            return Some(false);
        }
        let labels = self.labels.at_upstream(upstream);
        let tenant = tenant_under(self.policy, &TenantName::new(&self.terms.tenant).ok()?);
        let (priority, now) = (Some(self.priority), self.now);
        let quota = (self.state).quota(self.target, &tenant, priority, &labels, now)?;
        let bounds = self.terms.cost.iter().chain(&self.terms.cost_max);
        let bounds =
            bounds.filter_map(|(name, units)| Some((DimensionName::new(name).ok()?, *units)));
        let most = Amounts::new(BTreeMap::of(bounds).into_iter().collect()).ok()?;
        let price = self.policy.reported_micro_usd(&labels, &most);
        Some(quota.limits.iter().any(|left| {
            let money = price.filter(|_| left.dimension.as_str() == DimensionName::MICRO_USD);
            let needed = money.unwrap_or_else(|| self.cost(&left.dimension));
            limits.iter().any(|it| it.name == left.name) && left.remaining < needed
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn weighted(weight: u32) -> Candidate {
        Candidate {
            weight,
            ..Candidate::default()
        }
    }

    /// The part of 10,000 seeds that each candidate gets, in percent.
    fn percents(candidates: &[Candidate]) -> Vec<usize> {
        let percent = |candidate: &Candidate| {
            let drawn = (1..=10_000).filter_map(|seed| draw(candidates, 0, seed));
            (drawn.filter(|it| std::ptr::eq(*it, candidate)).count() + 50) / 100
        };
        candidates.iter().map(percent).collect()
    }

    #[test]
    fn calls_are_divided_by_weights_and_evenly_without_any() {
        assert_eq!(percents(&[100, 300].map(weighted)), [25, 75]);
        assert_eq!(percents(&[u32::MAX; 2].map(weighted)), [50, 50]);
        assert_eq!(percents(&[0, 0].map(weighted)), [50, 50]);
    }

    #[test]
    fn a_conversation_leaves_its_home_only_while_that_is_held() {
        let mut candidates = ["east", "west"].map(|name| Candidate {
            name: name.into(),
            ..Candidate::default()
        });
        let affinity = weir_proto::call::affinity_of("Gespräch 5".as_bytes());
        for expected in ["west", "east"] {
            for seed in 1..10 {
                assert_eq!(draw(&candidates, affinity, seed).unwrap().name, expected);
            }
            candidates[1].is_held = true;
        }
    }

    #[test]
    fn a_call_takes_the_upstream_against_which_there_is_least() {
        let reasons: [fn(&mut Reluctance); 5] = [
            |it| it.is_spent = true,
            |it| it.is_avoided = true,
            |it| it.is_stalled = true,
            |it| it.spill_after = 1,
            |_| {},
        ];
        let mut candidates = Vec::new();
        for reason in reasons {
            let mut next = Candidate::default();
            reason(&mut next.reluctance);
            candidates.push(next);
            assert_eq!(percents(&candidates).last(), Some(&100));
        }
    }
}

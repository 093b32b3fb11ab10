//! Finds a call's *home*, the upstream that probably has its prompt cached.
//!
//! The values of the affinity are divided among the matching upstreams with the least `spill_after`, in proportion to their
//! sizes, by weighted rendezvous hashing: each upstream draws a distance from its name and the affinity, and the least distance
//! for its size wins. That needs no table of conversations, and if one upstream comes, goes or changes its size, conversations
//! move only to it or from it. An upstream that is down or avoided keeps its part.
//!
//! Source: C. Schindelhauer and G. Schomaker, "Weighted distributed hash tables" (2005).

use super::request::{Matching, Request};
use crate::LabelValue;
use crate::collections::hash::Fold;
use crate::gate::Target;

/// 1 in the fixed-point numbers of [`distance`].
const ONE: u64 = 1 << 31;
/// The natural logarithm of 2, times [`ONE`].
const LN_2: u64 = 1_488_522_236;

impl Target {
    /// The name of the call's home; `None` if it has no affinity.
    pub(super) fn home<'a>(&self, request: &Request<'a>) -> Option<&'a LabelValue> {
        if request.routing.affinity == 0 {
            return None;
        }
        let matching = request.matching.iter().copied();
        let least = matching.clone().map(|it| it.upstream.spill_after).min()?;
        let first = Vec::from_iter(matching.filter(|it| it.upstream.spill_after == least));
        let seed = Fold::new().number(request.routing.affinity).finish();
        let draws = first.iter().zip(self.sizes(request, &first));
        let draws = draws.filter(|(_, size)| *size > 0).map(|(it, size)| {
            let name = &it.upstream.name;
            let hash = Fold::new().text(name.as_str()).number(seed).finish();
            (name, u128::from(distance(hash)), u128::from(size))
        });
        let nearest = draws.min_by(|(_, one, its_size), (_, other, other_size)| {
            (one.saturating_mul(*other_size)).cmp(&other.saturating_mul(*its_size))
        });
        nearest.map(|(name, ..)| name)
    }

    /// The sizes of some upstreams: the caps on tokens that the policy or the provider names, or their slots if more of them
    /// have those. One without a size counts as the mean of the others. Where a search for a cap begins, and how far it has got,
    /// says little about an upstream's size.
    fn sizes(
        &self,
        request: &Request<'_>,
        upstreams: &[Matching<'_>],
    ) -> impl Iterator<Item = u64> {
        let count = |sizes: &[Option<u64>]| sizes.iter().flatten().count();
        let mut sizes =
            Vec::from_iter(upstreams.iter().map(|it| {
                (self.accounts).named_tokens_cap(it.key, || request.labels_at(it.upstream))
            }));
        if count(&sizes) < upstreams.len() {
            let policy = self.policies.settings();
            let slots_of = |it: &Matching<'_>| self.accounts.slots_of(policy, &it.upstream.name);
            let slots = Vec::from_iter(upstreams.iter().map(slots_of));
            if count(&slots) > count(&sizes) {
                sizes = slots;
            }
        }
        let sum = sizes.iter().flatten().copied().fold(0, u64::saturating_add);
        let mean = sum.checked_div(count(&sizes) as u64).unwrap_or(1).max(1);
        sizes.into_iter().map(move |it| it.unwrap_or(mean))
    }
}

/// Turns a uniform hash into an exponentially distributed number: -ln(hash / 2^64), times [`ONE`], to within 0.3 %.
/// Floating point could differ between replicas.
fn distance(hash: u64) -> u64 {
    // hash / 2^64 = m / 2^halvings, with m from 1/2 to 1. No product below exceeds 2^62.
    let halvings = hash.leading_zeros();
    let m = hash.wrapping_shl(halvings) >> 33;
    // -ln(m) = 2 (z + z^3 / 3 + ...), where z = (1 - m) / (1 + m) is at most 1/3.
    let z = (ONE.wrapping_sub(m).wrapping_mul(ONE)).checked_div(ONE.wrapping_add(m));
    let z = z.unwrap_or(0);
    let cube = (z.wrapping_mul(z) / ONE).wrapping_mul(z) / ONE;
    let rest = z.wrapping_add(cube / 3).wrapping_mul(2);
    LN_2.wrapping_mul(halvings.into()).wrapping_add(rest)
}

//! Finds a call's *home*, the upstream that probably has its prompt cached.
//!
//! The values of the affinity are divided among the matching upstreams with the least `spill_after`, in proportion to their
//! sizes, by weighted rendezvous hashing: each upstream draws a distance from its name and the affinity, and the least distance
//! for its size wins. That needs no table of conversations, and if one upstream comes, goes or changes its size, conversations
//! move only to it or from it. An upstream that is down or avoided keeps its part.
//!
//! Source: C. Schindelhauer and G. Schomaker, "Weighted distributed hash tables" (2005).

use crate::collections::hash::Fold;
use crate::limits::PROVIDER_USUAL_PERIOD;
use crate::{DimensionName, Micros};

/// 1 in the fixed-point numbers of [`distance`].
const ONE: u64 = 1 << 31;
/// The natural logarithm of 2, times [`ONE`].
const LN_2: u64 = 1_488_522_236;

/// An upstream that may be a conversation's home.
#[derive(Clone, Copy, Debug)]
pub struct HomeCandidate<'a> {
    /// Its name, as the policy spells it.
    pub name: &'a str,
    /// The tightest cap on tokens in a minute that the policy or the provider names. A `start_cap` is none: where a search for
    /// a cap begins, and how far it has got, says little about an upstream's size.
    pub tokens_cap: Option<u64>,
    /// The tightest cap of its limits of slots.
    pub slots: Option<u64>,
}

impl HomeCandidate<'_> {
    /// The `tokens_cap` of an upstream with these limits, each as its dimension, its named cap and its period.
    pub fn tokens_cap_of<'a>(
        limits: impl Iterator<Item = (&'a str, Option<u64>, Micros)>,
    ) -> Option<u64> {
        let tokens = [DimensionName::TOKENS, DimensionName::INPUT_TOKENS];
        let limits = limits.filter(|(dimension, ..)| tokens.contains(dimension));
        let caps = limits.filter_map(|(_, cap, per)| {
            let units = u128::from(cap?).saturating_mul(u128::from(PROVIDER_USUAL_PERIOD));
            let per_minute = units.checked_div(u128::from(per))?;
            Some(u64::try_from(per_minute).unwrap_or(u64::MAX).max(1))
        });
        caps.min()
    }
}

/// The position of an affinity's home among upstreams with equal `spill_after`. Only the positions that are `eligible` can win,
/// but all count for the sizes, so that ruling one out moves only its own conversations.
///
/// `None` if the affinity is 0, which stands for none, or if no eligible upstream has a size above 0.
pub fn home_among(
    affinity: u64,
    upstreams: &[HomeCandidate<'_>],
    eligible: impl Fn(usize) -> bool,
) -> Option<usize> {
    if affinity == 0 {
        return None;
    }
    let seed = Fold::new().number(affinity).finish();
    let draws = upstreams.iter().zip(sizes(upstreams)).enumerate();
    let draws = draws.filter(|(at, (_, size))| *size > 0 && eligible(*at));
    let draws = draws.map(|(at, (it, size))| {
        let hash = Fold::new().text(it.name).number(seed).finish();
        (at, u128::from(distance(hash)), u128::from(size))
    });
    let nearest = draws.min_by(|(_, one, its_size), (_, other, other_size)| {
        (one.saturating_mul(*other_size)).cmp(&other.saturating_mul(*its_size))
    });
    nearest.map(|(at, ..)| at)
}

/// The caps on tokens, or the slots if more upstreams have those. One without a size counts as the mean of the others.
fn sizes(upstreams: &[HomeCandidate<'_>]) -> impl Iterator<Item = u64> {
    let with_caps = upstreams
        .iter()
        .filter(|it| it.tokens_cap.is_some())
        .count();
    let with_slots = upstreams.iter().filter(|it| it.slots.is_some()).count();
    let by_slots = with_slots > with_caps;
    let sizes = (upstreams.iter()).map(move |it| if by_slots { it.slots } else { it.tokens_cap });
    let sum = sizes.clone().flatten().fold(0, u64::saturating_add);
    let mean = sum
        .checked_div(with_slots.max(with_caps) as u64)
        .unwrap_or(1)
        .max(1);
    sizes.map(move |it| it.unwrap_or(mean))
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

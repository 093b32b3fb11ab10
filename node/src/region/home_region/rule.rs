//! Which home region a shard should have.

use crate::limits::{HOME_CALLS_MIN, HOME_LEAD_PERCENT, HOME_ROUNDS};
use std::collections::{BTreeMap, BTreeSet};
use weir_raft::catalog::{Chosen, Home};

/// What a shard's leader knows at the end of a round.
pub(super) struct Round<'a> {
    /// The shard's home region now.
    pub(super) home: Option<&'a Home>,
    /// The home region that the shard's policies [ask for](by_policies).
    pub(super) named: Option<Home>,
    /// The leader's region.
    pub(super) here: &'a str,
    /// The regions with a node that can lead.
    pub(super) regions: BTreeSet<&'a str>,
    /// Calls admitted in this round, by region.
    pub(super) calls: BTreeMap<&'a str, u64>,
}

/// What a leader remembers between rounds: the region that is ahead of the home region, and for how many it has been.
#[derive(Default)]
pub(super) struct Challenger {
    region: String,
    rounds: u32,
}

impl Challenger {
    /// The home region after this round: an operator's, else the policies', else the region that has long had most calls.
    pub(super) fn decide(&mut self, round: Round<'_>) -> Option<Home> {
        let chosen_by = |chosen| round.home.filter(|home| home.chosen == chosen);
        if let Some(fixed) = chosen_by(Chosen::Operator).or(round.named.as_ref()) {
            self.rounds = 0;
            return Some(fixed.clone());
        }
        let kept = chosen_by(Chosen::Demand).filter(|home| round.regions.contains(&*home.place));
        self.observe(&round, kept.map_or(round.here, |home| &home.place));
        if self.rounds < HOME_ROUNDS {
            return kept.cloned();
        }
        Some(Home {
            place: std::mem::take(self).region,
            pool: String::new(),
            chosen: Chosen::Demand,
        })
    }

    fn observe(&mut self, round: &Round<'_>, incumbent: &str) {
        let calls = |region: &str| round.calls.get(region).copied().unwrap_or(0);
        let busiest = round.regions.iter().max_by_key(|region| calls(region));
        // A quiet round tells nothing either way, so work that comes in bursts adds up.
        let Some(busiest) = busiest.filter(|region| calls(region) >= HOME_CALLS_MIN) else {
            return;
        };
        let is_ahead = |region: &str| {
            calls(region).saturating_mul(100) > calls(incumbent).saturating_mul(HOME_LEAD_PERCENT)
        };
        // The challenger need not stay the busiest: two that are level would keep each other from winning.
        if self.rounds > 0 && round.regions.contains(&*self.region) && is_ahead(&self.region) {
            self.rounds += 1;
        } else {
            self.region = (*busiest).to_owned();
            self.rounds = is_ahead(busiest).into();
        }
    }
}

/// The home region that most of a shard's targets name, given as pool and region; of equals, the first in the alphabet.
pub(super) fn by_policies<'a>(named: impl IntoIterator<Item = (&'a str, &'a str)>) -> Option<Home> {
    let mut votes = BTreeMap::new();
    for (pool, region) in named {
        votes.entry(region).or_insert((0_u32, pool)).0 += 1;
    }
    let (region, (_, pool)) = votes
        .into_iter()
        .rev()
        .max_by_key(|(_, (count, _))| *count)?;
    Some(Home {
        place: region.to_owned(),
        pool: pool.to_owned(),
        chosen: Chosen::Policy,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last has only edge nodes.
    const REGIONS: [&str; 4] = ["us", "eu", "au", "edge"];

    fn round(home: Option<&Home>, calls: [u64; 4]) -> Round<'_> {
        Round {
            home,
            named: None,
            here: "us",
            regions: REGIONS.into_iter().take(3).collect(),
            calls: REGIONS.into_iter().zip(calls).collect(),
        }
    }

    /// The moves within 30 rounds, in which phases of so many rounds repeat.
    fn moves(phases: &[(usize, [u64; 4])]) -> String {
        let rounds = phases
            .iter()
            .flat_map(|(rounds, calls)| vec![*calls; *rounds]);
        let (mut challenger, mut home, mut moves) = (Challenger::default(), None, Vec::new());
        for (number, calls) in (1..=30).zip(rounds.cycle()) {
            let next = challenger.decide(round(home.as_ref(), calls));
            if next != home {
                moves.push(format!("{} at {number}", next.as_ref().unwrap().place));
            }
            home = next;
        }
        moves.join(", ")
    }

    #[test]
    fn a_clear_and_lasting_lead_moves_the_home() {
        assert_eq!(moves(&[(1, [100, 151, 0, 0])]), "eu at 6");
        assert_eq!(moves(&[(1, [0, 0, 10, 900])]), "au at 6");
        assert_eq!(moves(&[(1, [0, 50, 0, 0]), (1, [0; 4])]), "eu at 11");
        assert_eq!(
            moves(&[(1, [9, 51, 50, 0]), (1, [9, 50, 51, 0])]),
            "eu at 6"
        );
        assert_eq!(
            moves(&[(9, [0, 50, 0, 0]), (21, [50, 9, 0, 0])]),
            "eu at 6, us at 15"
        );
    }

    #[test]
    fn nothing_else_does() {
        assert_eq!(moves(&[(1, [100, 150, 150, 0])]), "");
        assert_eq!(moves(&[(1, [0, 9, 0, 0])]), "");
        assert_eq!(moves(&[(5, [0, 50, 0, 0]), (1, [50, 50, 0, 0])]), "");
        assert_eq!(moves(&[(5, [0, 50, 0, 0]), (5, [0, 0, 50, 0])]), "");
    }

    #[test]
    fn an_operator_overrules_policies_and_they_overrule_demand() {
        let home = |place: &str, chosen| {
            Some(Home {
                place: place.into(),
                pool: String::new(),
                chosen,
            })
        };
        let (pinned, named) = (home("au", Chosen::Operator), home("eu", Chosen::Policy));
        for (mut now, named, expected) in [
            (pinned.clone(), None, pinned.clone()),
            (pinned.clone(), named.clone(), pinned),
            (home("au", Chosen::Demand), named.clone(), named.clone()),
            (named, None, None),
            (home("edge", Chosen::Demand), None, None),
        ] {
            let mut challenger = Challenger::default();
            for _ in 0..=HOME_ROUNDS {
                now = challenger.decide(Round {
                    named: named.clone(),
                    ..round(now.as_ref(), [99, 0, 0, 0])
                });
                assert_eq!(now, expected);
            }
        }
    }

    #[test]
    fn policies_that_disagree_vote() {
        let named = [("a", "us"), ("b", "eu"), ("c", "us")];
        let of_first =
            |count| by_policies(named.into_iter().take(count)).map(|home| (home.pool, home.place));
        assert_eq!(of_first(0), None);
        assert_eq!(of_first(2), Some(("b".into(), "eu".into())));
        assert_eq!(of_first(3), Some(("a".into(), "us".into())));
    }
}

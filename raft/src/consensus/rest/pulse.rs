//! Sends and answers pulses, for all groups of a node.

use crate::consensus::Consensus;
use crate::consensus::checks::next_multiple;
use crate::host::Random;
use crate::limits::{LEASE_ROUND_TRIPS, PULSE_RETRY_AFTER};
use crate::membership::catalog::Profile;
use crate::membership::context::MemberContext;
use crate::transport::Connections;
use crate::types::{LogId, Vote};
use crate::{Config, NodeId};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use weir_admission::lean::IntoTree as _;

/// The vote and the last log entry of an idle group. Its fields, in their order, are on the wire.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(super) vote: Vote,
    pub(super) last_log: LogId,
}

/// The idle groups that the sender leads, by number. The answer says for each whether the receiver confirms it.
pub(crate) type Pulse = Vec<(u32, Position)>;

/// Answers a peer's pulse. `groups` are in order of their numbers.
pub(crate) fn answer(groups: &[Consensus], pulse: &Pulse, random: &Random) -> Vec<bool> {
    let confirms = |(number, position): &(u32, Position)| {
        let group = groups.get(*number as usize);
        group.is_some_and(|group| group.confirm(*position, random))
    };
    pulse.iter().map(confirms).collect()
}

impl Consensus {
    fn confirm(&self, position: Position, random: &Random) -> bool {
        let timeout = || {
            let timing = self.config().timing;
            let [min, max] =
                [timing.election_min_ms, timing.election_max_ms].map(Duration::from_millis);
            min + max.saturating_sub(min) * u32::from(random.draw::<u16>()) / (1 << u16::BITS)
        };
        let is_confirmed = position.vote.leader_id.term >= self.vote_fence().term
            && self.with_rest(|rest| rest.confirm(position, timeout));
        if is_confirmed {
            self.contact().record();
        }
        is_confirmed
    }
}

/// Sends this node's pulses, and wakes the followers that miss those of others.
pub(crate) struct Pacemaker {
    config: Arc<Config>,
    connections: Connections,
    groups: Vec<Consensus>,
}

/// A pulse, and what came of it.
struct Exchange {
    peer: NodeId,
    pulse: Pulse,
    sent: Instant,
    answer: Option<Vec<bool>>,
}

impl Pacemaker {
    /// `groups` are in order of their numbers.
    pub(crate) fn new(context: &MemberContext, groups: Vec<Consensus>) -> Pacemaker {
        Pacemaker {
            config: Arc::clone(&context.config),
            connections: context.connections.clone(),
            groups,
        }
    }

    /// Runs for as long as the node does.
    pub(crate) async fn run(self) {
        let every = self.interval();
        let mut exchanges = FuturesUnordered::new();
        // Peers whose last pulse failed, and when they get the next.
        let mut paused = BTreeMap::<NodeId, Instant>::new();
        let (mut pulse_at, mut look_at) = (Instant::now(), Instant::now());
        loop {
            tokio::select! {
                biased;
                Some(exchange) = exchanges.next() => {
                    self.note(&exchange);
                    if exchange.answer.is_none() {
                        paused.insert(exchange.peer, Instant::now() + PULSE_RETRY_AFTER);
                    }
                }
                () = sleep_until(look_at) => {
                    let now = Instant::now();
                    let (pulses, rest_ends) = self.look();
                    if now >= pulse_at {
                        pulse_at = next_multiple(self.connections.began(), Duration::ZERO, every);
                        paused.retain(|_, until| now < *until);
                        let due = pulses.into_iter().filter(|(peer, _)| !paused.contains_key(peer));
                        exchanges.extend(due.map(|(peer, pulse)| self.exchange(peer, pulse)));
                    }
                    look_at = rest_ends.map_or(pulse_at, |at| at.min(pulse_at));
                }
            }
        }
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.config.heartbeat_ms())
    }

    /// Samples the groups' evidence of a quorum, and lets them rest or wake. Returns the pulse for each peer that follows an
    /// idle one, and when the first rest of a follower ends unless it gets another pulse.
    fn look(&self) -> (BTreeMap<NodeId, Pulse>, Option<Instant>) {
        let (far, mut pulses) = (self.in_other_regions(), BTreeMap::<_, Pulse>::new());
        let (is_near, mut first_end) = (|peer| !far.contains(&peer), None);
        for group in &self.groups {
            group.quorum_seen_at();
            let (idle, end) = group.with_rest(|rest| (rest.review(is_near), rest.watch_silence()));
            first_end = first_end.into_iter().chain(end).min();
            let Some((position, peers)) = idle else {
                continue;
            };
            for peer in peers {
                let pulse = pulses.entry(peer).or_default();
                pulse.push((group.id().number(), position));
            }
        }
        (pulses, first_end)
    }

    fn in_other_regions(&self) -> BTreeSet<NodeId> {
        let own = self.config.members.get(&self.config.node);
        let own = own.map_or("", |own| own.region.as_str());
        let far = |(node, profile): (&NodeId, &Profile)| (profile.region != own).then_some(*node);
        match self.connections.catalog().get() {
            Some(catalog) => {
                let members = catalog.members.iter();
                let profiles = members.map(|(node, member)| (node, &member.profile));
                profiles.filter_map(far).into_tree()
            }
            None => self.config.members.iter().filter_map(far).into_tree(),
        }
    }

    /// Sends a pulse to a peer and waits for the answer. The timeout bounds the exchanges that are under way. It spans
    /// several pulses, so that one late answer wakes no group.
    async fn exchange(&self, peer: NodeId, pulse: Pulse) -> Exchange {
        let round_trip = self.connections.latencies().round_trip(&[peer]);
        let within = Duration::from_millis(self.config.timing.election_min_ms);
        let within = within.max(LEASE_ROUND_TRIPS * round_trip);
        let sent = Instant::now();
        let answer = match self.connections.to(peer) {
            Ok(connection) => connection.pulse(&pulse, within).await.ok(),
            Err(_no_member) => None,
        };
        Exchange {
            peer,
            pulse,
            sent,
            answer,
        }
    }

    fn note(&self, exchange: &Exchange) {
        let took = exchange.answer.as_ref().map(|_| exchange.sent.elapsed());
        let mut answers = exchange.answer.iter().flatten();
        for (number, position) in &exchange.pulse {
            let confirmed = (answers.next() == Some(&true)).then_some(exchange.sent);
            if let Some(group) = self.groups.get(*number as usize) {
                group.with_rest(|rest| {
                    if !took.is_some_and(|took| rest.is_late(took, self.interval())) {
                        rest.answered(position.vote, exchange.peer, confirmed);
                    }
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seam::{PeerBody, VERSION};

    /// Nodes of different releases exchange these bytes.
    #[test]
    fn a_pulse_keeps_its_bytes() {
        let position = Position {
            vote: Vote::new_committed(3, 2),
            last_log: LogId::new_term_index(3, 9),
        };
        let frozen = [1, 7, 3, 1, 2, 1, 3, 9];
        let config = bincode::config::standard();
        let pulse: Pulse = vec![(7, position)];
        let encoded = bincode::serde::encode_to_vec(pulse, config).unwrap();
        assert_eq!(encoded, frozen);
        let again = PeerBody::Pulse.rewrite(VERSION, &frozen).unwrap();
        assert_eq!(again[..], frozen);
    }
}

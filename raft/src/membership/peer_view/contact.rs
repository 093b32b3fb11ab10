//! What the gossip between this node and one peer shows, in each direction.
//!
//! Each node opens its own connection to the other, so a firewall or a wrong address can block one direction alone. An answer
//! to this node's message proves the outbound direction, a message from the peer the inbound one, and neither says anything
//! about the other. Gossip never pauses, so all of this stays current whether or not there is traffic.

use super::PeerStatus;
use crate::limits::{BLOCKED_AFTER, GOSSIP_ARRIVES_WITHIN, GOSSIP_EVERY};
use std::time::Duration;
use tokio::time::Instant;

/// Why a gossip message got no answer from its peer that this node accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Miss {
    /// Nothing answers at the peer's address.
    Silent,
    /// Another node answers at the peer's address.
    OtherNode,
    /// The peer refuses this node.
    Refused,
    /// Anything else: for instance, one of the two does not count the other as a member.
    Unusable,
}

/// A direction, seen from this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// From the peer to this node.
    Inbound,
    /// From this node to the peer.
    Outbound,
}

/// The state of both directions between this node and one peer.
#[derive(Debug, Default)]
pub(super) struct Contact {
    /// The status that the peer last reported, and the id of the run that reported it.
    report: Option<(PeerStatus, u64)>,
    /// Since when the peer's current run has accepted leadership.
    available_since: Option<Instant>,
    answered_at: Option<Instant>,
    received_at: Option<Instant>,
    /// Why this node's last message failed, and since when all have.
    missed: Option<(Miss, Instant)>,
    /// The direction that fails while the other works, and since when.
    failing: Option<(Direction, Instant)>,
    /// The failing direction, once it has failed for longer than a start or a stop explains.
    blocked: Option<Direction>,
}

impl Contact {
    /// The peer has told its status, in a message or an answer.
    pub(super) fn reported(&mut self, status: PeerStatus, run: u64, now: Instant) {
        let is_same_run = self.report.is_some_and(|(_, before)| before == run);
        let since = self.available_since.filter(|_| is_same_run);
        self.available_since = status.accepts_leadership.then(|| since.unwrap_or(now));
        self.report = Some((status, run));
    }

    /// A message of the peer has arrived.
    pub(super) fn received(&mut self, now: Instant) {
        self.received_at = Some(now);
        if self.failing.is_some_and(|(it, _)| it == Direction::Inbound) {
            (self.failing, self.blocked) = (None, None);
        }
    }

    /// An exchange that this node began has ended.
    pub(super) fn concluded(&mut self, result: Result<(), Miss>, now: Instant) {
        let since = self.missed.map_or(now, |(_, since)| since);
        self.missed = result.err().map(|miss| (miss, since));
        if result.is_ok() {
            self.answered_at = Some(now);
        }
        let failing = match (result, self.gossip_arrives(now)) {
            (Ok(()), false) => Some(Direction::Inbound),
            (Err(Miss::Silent | Miss::OtherNode | Miss::Unusable), true) => {
                Some(Direction::Outbound)
            }
            (Ok(()), true) | (Err(_), false) | (Err(Miss::Refused), true) => None,
        };
        if self.failing.map(|(direction, _)| direction) != failing {
            self.failing = failing.map(|direction| (direction, now));
        }
        let lasting = self
            .failing
            .filter(|(_, since)| now - *since >= BLOCKED_AFTER);
        self.blocked = lasting.map(|(direction, _)| direction);
    }

    /// The status that the peer last reported, if it answered this node's last message.
    pub(super) fn status(&self) -> Option<PeerStatus> {
        let answers = self.answered_at.is_some() && self.missed.is_none();
        self.report.filter(|_| answers).map(|(status, _)| status)
    }

    pub(super) fn available_since(&self) -> Option<Instant> {
        self.available_since
    }

    pub(super) fn heard_at(&self) -> Option<Instant> {
        self.answered_at.max(self.received_at)
    }

    pub(super) fn blocked(&self) -> Option<Direction> {
        self.blocked
    }

    /// True while the peer's gossip arrives.
    pub(super) fn gossip_arrives(&self, now: Instant) -> bool {
        self.received_at
            .is_some_and(|at| now - at < GOSSIP_ARRIVES_WITHIN)
    }

    /// True if the peer's gossip has gone on since it stopped answering, so it is not dead.
    pub(super) fn only_gossip_arrives(&self, now: Instant) -> bool {
        let missed_since = self.missed.map(|(_, since)| since);
        missed_since.is_some() && self.received_at > missed_since && self.gossip_arrives(now)
    }

    /// True if the peer answered less than `silence` ago, and no direction is blocked.
    pub(super) fn is_up(&self, silence: Duration, now: Instant) -> bool {
        self.blocked.is_none() && self.answered_at.is_some_and(|at| now - at < silence)
    }

    /// True if more than a single exchange has failed.
    pub(super) fn is_missing(&self, now: Instant) -> bool {
        self.missed
            .is_some_and(|(_, since)| now - since >= GOSSIP_EVERY)
    }

    /// True if this node has not got through to the peer for [`BLOCKED_AFTER`].
    pub(super) fn is_silent(&self, now: Instant) -> bool {
        self.missed.is_some_and(|(miss, since)| {
            matches!(miss, Miss::Silent | Miss::OtherNode) && now - since >= BLOCKED_AFTER
        })
    }

    pub(super) fn refuses(&self) -> bool {
        self.missed.is_some_and(|(miss, _)| miss == Miss::Refused)
    }
}

#[cfg(test)]
mod tests;

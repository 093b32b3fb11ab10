//! The state of the network under faults that overlap. turmoil keeps one state per link, so the end of one fault would
//! otherwise end them all.

use std::net::IpAddr;
use std::time::Duration;
use turmoil::Sim;

/// The shortest way of a message.
pub(super) const LATENCY_MIN: Duration = Duration::from_millis(1);

/// One direction between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) from: IpAddr,
    pub(super) to: IpAddr,
}

impl Link {
    pub(super) fn reversed(self) -> Link {
        Link {
            from: self.to,
            to: self.from,
        }
    }
}

/// What a link does to messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Impairment {
    /// Drops them. turmoil does not retransmit, so a connection that lost one is silent for good.
    Drop,
    /// Keeps those of both directions until it ends, as TCP does in a short partition.
    Hold,
    /// Makes those of both directions take this long.
    Delay(Duration),
}

/// All impairments in force.
pub(super) struct Links {
    latency_max: Duration,
    impaired: Vec<(Link, Impairment)>,
}

impl Links {
    pub(super) fn new(latency_max: Duration) -> Links {
        Links {
            latency_max,
            impaired: Vec::new(),
        }
    }

    pub(super) fn impair(&mut self, sim: &Sim<'_>, link: Link, how: Impairment) {
        self.impaired.push((link, how));
        self.enforce(sim, link);
    }

    /// Undoes one [`Links::impair`].
    pub(super) fn mend(&mut self, sim: &Sim<'_>, link: Link, how: Impairment) {
        if let Some(at) = self.impaired.iter().position(|it| *it == (link, how)) {
            self.impaired.remove(at);
        }
        self.enforce(sim, link);
    }

    fn enforce(&self, sim: &Sim<'_>, link: Link) {
        let Link { from, to } = link;
        let impaired = self
            .impaired
            .iter()
            .filter(|(it, _)| *it == link || *it == link.reversed());
        // Either call resets both directions, so it goes first.
        if impaired.clone().any(|(_, how)| *how == Impairment::Hold) {
            sim.hold(from, to);
        } else {
            sim.release(from, to);
        }
        sim.set_link_latency(from, to, LATENCY_MIN);
        sim.set_link_max_message_latency(from, to, self.latency_max);
        for (link, how) in impaired {
            match *how {
                Impairment::Drop => sim.partition_oneway(link.from, link.to),
                Impairment::Delay(delay) => sim.set_link_latency(from, to, delay),
                Impairment::Hold => {}
            }
        }
    }
}

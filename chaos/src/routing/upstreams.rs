//! The mock upstreams. Callers reach them directly, so their troubles are their own, and not those of the simulated network.

use super::operator::OF_TARGET;
use super::record::Arrival;
use super::{CALM, Router, UPSTREAMS};
use crate::workload::record::{micros, now_us};
use std::ops::Range;
use std::time::Duration;

const SECOND_US: u64 = 1_000_000;
/// When the troubles can begin. Each upstream has one in each half of the time from then until [`CALM`].
const TROUBLES_FROM_US: u64 = 4 * SECOND_US;
/// How long one lasts. Most are long enough for the circuit breaker, and some for a probe that fails.
const TROUBLE_US: Range<u64> = 4 * SECOND_US..9 * SECOND_US;
/// How long an upstream takes to serve a call.
const SERVICE_MS: Range<u64> = 50..400;
/// How long a caller waits for an upstream that hangs.
const TIMEOUT_MS: Range<u64> = 1_000..1_500;
/// The fewest tokens that a call uses.
pub(super) const TOKENS_MIN: u64 = 200;

/// What an upstream does with a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reply {
    /// It refuses the connection.
    Unreachable,
    /// It counts the call, and never answers.
    Silence,
    /// It serves the call, with this many tokens.
    Served(u64),
}

/// A time in which an upstream gives one reply to all calls.
struct Trouble {
    upstream: &'static str,
    during_us: Range<u64>,
    reply: Reply,
}

/// A call on its way to an upstream.
pub(super) struct UpstreamCall {
    pub(super) id: String,
    pub(super) tokens_max: u64,
    /// The index of the revision that was last acknowledged before its first ask.
    pub(super) revision: usize,
}

pub(super) struct Upstreams {
    troubles: Vec<Trouble>,
}

impl Upstreams {
    pub(super) fn draw(router: &Router) -> Upstreams {
        let half_us = (micros(CALM) - TROUBLES_FROM_US) / 2;
        let mut troubles = Vec::new();
        for upstream in UPSTREAMS {
            let first = router.draw(0..2);
            for (half, reply) in [(first, Reply::Unreachable), (1 - first, Reply::Silence)] {
                let lasts_us = router.draw(TROUBLE_US);
                let from_us =
                    TROUBLES_FROM_US + half * half_us + router.draw(0..half_us - lasts_us);
                troubles.push(Trouble {
                    upstream,
                    during_us: from_us..from_us + lasts_us,
                    reply,
                });
            }
        }
        Upstreams { troubles }
    }

    /// Lets a call arrive now, and returns when it has ended. An upstream refuses no call for its caps, so that the judge sees
    /// all excess.
    pub(super) async fn receive(
        &self,
        router: &Router,
        upstream: &'static str,
        call: &UpstreamCall,
        is_ungated: bool,
    ) -> Reply {
        let at_us = now_us();
        let mut troubles = self.troubles.iter();
        let trouble = troubles.find(|it| it.upstream == upstream && it.during_us.contains(&at_us));
        let tokens = router.draw(TOKENS_MIN..call.tokens_max + 1);
        let reply = trouble.map_or(Reply::Served(tokens), |it| it.reply);
        let lasts_ms = match reply {
            Reply::Unreachable => {
                router.record().failed_connections += 1;
                return reply;
            }
            Reply::Silence => router.draw(TIMEOUT_MS),
            Reply::Served(_) => router.draw(SERVICE_MS),
        };
        // A report is taken also if the policy lacks its upstream.
        let otherwise = is_ungated.then_some(OF_TARGET);
        let terms = Vec::from_iter(
            (router.record().revisions.iter().skip(call.revision))
                .filter_map(|it| it.get(upstream).copied().or(otherwise)),
        );
        router.record().arrivals.push(Arrival {
            upstream,
            call: call.id.clone(),
            at_us,
            ended_us: at_us + lasts_ms * 1_000,
            tokens_max: call.tokens_max,
            served: (reply != Reply::Silence).then_some(tokens),
            is_ungated,
            terms,
        });
        tokio::time::sleep(Duration::from_millis(lasts_ms)).await;
        reply
    }
}

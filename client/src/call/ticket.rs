//! Tickets, which keep a caller's place while it waits.

use crate::clock::since_epoch;
use crate::limits::HOLD_MAX;
use crate::rng::ClientRng;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;
use std::time::Duration;
use tokio::time::Instant;

/// An attempt and the number of its last ask, with which a caller returns to its place in the queue.
///
/// As text (`Display`, `FromStr`) it can be stored with a durable timer and used by another process, together
/// with the same [`crate::Call`]. Keep only the newest ticket of a call, and use it in one decision at a time.
/// Work that runs again after a crash may use the stored ticket that it had: a call that was sent stays charged.
///
/// It names no upstream, since a routed call can move while it waits. Its call may list other upstreams when it returns.
///
/// If a scoped limit that we enforce ourselves deferred the call, the ticket also says [for how long](Ticket::held_for).
#[derive(Clone, Copy, Debug, derive_more::PartialEq, derive_more::Eq)]
pub struct Ticket {
    pub(crate) attempt: u64,
    /// The highest ask number sent.
    pub(crate) ask: u32,
    /// True if the ticket was read from text, so that another run of the same work may have used it since.
    #[eq(skip)]
    pub(crate) stored: bool,
    #[eq(skip)]
    pub(crate) held: Option<HeldUntil>,
}

/// The time before which no outage lets a call through.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeldUntil {
    pub(crate) instant: Instant,
    /// The time in milliseconds since 1970, for the ticket's text: processes share no other clock.
    unix_ms: u64,
}

impl HeldUntil {
    pub(crate) fn after(wait: Duration) -> HeldUntil {
        let wait = wait.min(HOLD_MAX);
        let unix_ms = (since_epoch() + wait).as_nanos().div_ceil(1_000_000);
        HeldUntil {
            instant: Instant::now() + wait,
            unix_ms: u64::try_from(unix_ms).unwrap_or(u64::MAX),
        }
    }

    fn at(unix_ms: u64) -> HeldUntil {
        let wait = Duration::from_millis(unix_ms).saturating_sub(since_epoch());
        HeldUntil {
            instant: Instant::now() + wait.min(HOLD_MAX),
            unix_ms,
        }
    }
}

/// The attempt and its ask identify a ticket.
impl Hash for Ticket {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.attempt, self.ask).hash(state);
    }
}

impl Ticket {
    /// The ticket of a new attempt.
    pub(crate) fn new(rng: &ClientRng) -> Ticket {
        Ticket {
            attempt: rng.next_id(),
            ask: 0,
            stored: false,
            held: None,
        }
    }

    /// For how much longer no outage lets the call through, because a scoped limit that we enforce ourselves deferred it.
    /// Otherwise zero. From one machine to another, it is as exact as their wall clocks agree.
    pub fn held_for(&self) -> Duration {
        let left = |held: HeldUntil| held.instant.saturating_duration_since(Instant::now());
        self.held.map_or(Duration::ZERO, left)
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}.{}", self.attempt, self.ask)?;
        self.held
            .map_or(Ok(()), |held| write!(f, ".{}", held.unix_ms))
    }
}

/// The text is not a [`Ticket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a ticket")]
pub struct TicketError;

impl FromStr for Ticket {
    type Err = TicketError;

    fn from_str(text: &str) -> Result<Ticket, TicketError> {
        let (attempt, ask) = text.split_once('.').ok_or(TicketError)?;
        let (ask, held) = ask
            .split_once('.')
            .map_or((ask, None), |(ask, held)| (ask, Some(held)));
        let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
        if attempt.len() != 16 || !digits(attempt) || ask.len() > 10 || !digits(ask) {
            return Err(TicketError);
        }
        let attempt = u64::from_str_radix(attempt, 16).map_err(|_| TicketError)?;
        let ask = ask.parse().map_err(|_| TicketError)?;
        let held = held.map(|it| it.parse().ok().filter(|_| digits(it)).ok_or(TicketError));
        Ok(Ticket {
            attempt,
            ask,
            stored: true,
            held: held.transpose()?.map(HeldUntil::at),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips() {
        for attempt in [0, 1, u64::MAX, 0x0123_4567_89ab_cdef] {
            for ask in [0, 1, 77, u32::MAX] {
                let ticket = Ticket {
                    attempt,
                    ask,
                    stored: false,
                    held: None,
                };
                assert_eq!(ticket.to_string().parse(), Ok(ticket));
            }
        }
    }

    #[test]
    fn a_hold_survives_as_text() {
        let hour = Duration::from_secs(3_600);
        let plain: Ticket = "0123456789abcdef.7".parse().unwrap();
        assert_eq!(plain.held_for(), Duration::ZERO);
        let held = Some(HeldUntil::after(hour));
        let text = Ticket { held, ..plain }.to_string();
        let read: Ticket = text.parse().unwrap();
        assert_eq!(read.to_string(), text);
        assert!(read.held_for().abs_diff(hour) < hour / 60);
        let far: Ticket = format!("{plain}.{}", u64::MAX).parse().unwrap();
        assert!(far.held_for() <= HOLD_MAX);
    }

    #[test]
    fn invalid_text_is_rejected() {
        let bad = [
            "",
            ".",
            "0.1",
            "0000000000000000",
            "0000000000000000.",
            "000000000000000g.1",
            "0000000000000000.-1",
            "0000000000000000.+1",
            "0000000000000000.4294967296",
            "00000000000000000.1",
            " 0000000000000000.1",
            "+000000000000000.1",
            "0000000000000000.1.",
            "0000000000000000.1.+1",
            "0000000000000000.1.1.1",
        ];
        for text in bad {
            assert_eq!(text.parse::<Ticket>(), Err(TicketError), "{text:?}");
        }
    }
}

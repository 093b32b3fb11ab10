//! Tickets, which keep a caller's place while it waits.

use crate::rng::ClientRng;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;

/// An attempt and the number of its last ask, with which a caller returns to its place in the queue.
///
/// As text (`Display`, `FromStr`) it can be stored with a durable timer and used by another process, together
/// with the same [`crate::Call`]. Keep only the newest ticket of a call, and use it in one decision at a time.
/// Work that runs again after a crash may use the stored ticket that it had: a call that was sent stays charged.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    pub(crate) attempt: u64,
    /// The highest ask number sent.
    pub(crate) ask: u32,
    /// True if it was read from text, so that another run of the same work may have used it since.
    pub(crate) stored: bool,
}

/// The text tells all that identifies a ticket.
impl PartialEq for Ticket {
    fn eq(&self, other: &Ticket) -> bool {
        (self.attempt, self.ask) == (other.attempt, other.ask)
    }
}

impl Eq for Ticket {}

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
        }
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}.{}", self.attempt, self.ask)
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
        let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
        if attempt.len() != 16 || !digits(attempt) || ask.len() > 10 || !digits(ask) {
            return Err(TicketError);
        }
        let attempt = u64::from_str_radix(attempt, 16).map_err(|_| TicketError)?;
        let ask = ask.parse().map_err(|_| TicketError)?;
        Ok(Ticket {
            attempt,
            ask,
            stored: true,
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
                };
                assert_eq!(ticket.to_string().parse(), Ok(ticket));
            }
        }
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
        ];
        for text in bad {
            assert_eq!(text.parse::<Ticket>(), Err(TicketError), "{text:?}");
        }
    }
}

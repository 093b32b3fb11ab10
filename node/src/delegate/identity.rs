//! Attempts and ask numbers, for callers that keep neither.
//!
//! The rules charge an attempt once, and take its ask with the highest number for the current one. A repeated request may arrive at
//! a node that has never heard of the first, so both numbers must follow from the request and the time alone:
//!
//! - The attempt is a digest of the call's names.
//! - A caller that numbers its requests gives each a range of ask numbers. A request that was held up on its way is then stale when
//!   it arrives, and changes nothing.
//! - For any other caller, the first ask of a request is numbered by the wall clock, and so is above those of all requests that were
//!   read earlier. Its later asks count on from there, more slowly than the clock. If the clocks disagree, the rules say that the
//!   ask is stale, and it is [tried further ahead](Identity::leap). A wrong clock thus only costs asks. But a request that was held
//!   up counts as the newest, and takes back the grant of the one that replaced it.

use super::seal::Ticket;
use crate::error::malformed;
use ring::digest::{Context, SHA256};
use std::ops::RangeInclusive;
use std::time::Duration;
use weir_proto::error::WireError;
use weir_proto::region::ASK_STRIDE;

/// The number of an attempt's very first ask. A branch starts only multiples of it on its block.
const FIRST_ASK: u32 = ASK_STRIDE;
/// Ask numbers for each numbered request: more than the longest long poll can use.
const ASKS_PER_REQUEST: u32 = 1 << 14;
/// The highest number of a request. Long polls of ten seconds reach it after eleven days.
const SEQUENCE_MAX: u64 = 100_000;
/// Numbers from the clock begin here, above those of all numbered requests.
const CLOCK_ASKS_FROM: u32 = 1 << 31;
const _: () = assert!(FIRST_ASK == weir_replay::limits::FIRST_ASK_IN_STRIDES);
const _: () = assert!(CLOCK_ASKS_FROM == weir_replay::limits::CLOCK_ASKS_FROM);
/// The clock's part of a number has so many bits. They last for four months, which is one era.
const CLOCK_BITS: u32 = 30;
const TICK_MS: u128 = 10;
/// How far a stale first ask leaps, in ticks: a second, a minute, and a day.
const LEAPS: [u32; 3] = [100, 6_000, 8_640_000];

/// What a caller says about which call it means.
#[derive(Clone, Debug, Default)]
pub(crate) struct Naming {
    /// The caller's name for the call.
    pub(crate) id: Option<String>,
    /// The caller's name for this run of the work.
    pub(crate) attempt: Option<String>,
    /// The ticket of an earlier deferral.
    pub(crate) ticket: Option<String>,
    /// The number of this request among those of its attempt, from 1.
    pub(crate) sequence: Option<u64>,
}

/// A call as the rules know it, and the number of its last ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: String,
    pub(super) attempt: u64,
    ask: u32,
    /// The leaps that are left; none once an ask was found to be current.
    leaps: &'static [u32],
    /// True if the caller can ask for this call again.
    is_named: bool,
}

impl Identity {
    /// A random identity for a call that nobody has named.
    pub(super) fn fresh(random: [u64; 2]) -> Identity {
        let [id, attempt] = random;
        Identity {
            id: format!("{id:016x}{attempt:016x}"),
            attempt: attempt.max(1),
            ask: FIRST_ASK - 1,
            leaps: &[],
            is_named: false,
        }
    }

    /// The identity of a call that its caller names, at `wall` since 1970; `None` if the caller names none.
    ///
    /// # Errors
    /// `MALFORMED` if the names contradict each other.
    pub(super) fn named(
        (target, tenant): (&str, &str),
        naming: Naming,
        ticket: Option<Ticket>,
        wall: Duration,
    ) -> Result<Option<Identity>, WireError> {
        let of_run = |id: &str| attempt_of([target, tenant, id], naming.attempt.as_deref(), wall);
        let (id, attempt, floor) = match (ticket, naming.id) {
            (None, None) => {
                let field = match (&naming.attempt, naming.sequence) {
                    (None, None) => return Ok(None),
                    (Some(_), _) => "attempt",
                    (None, Some(_)) => "sequence",
                };
                return Err(malformed(field, "needs an id or a ticket".into()));
            }
            (None, Some(id)) => {
                let attempt = of_run(&id);
                (id, attempt, 0)
            }
            (Some(ticket), id) => {
                let is_own = (&*ticket.target, &*ticket.tenant) == (target, tenant);
                if !is_own || id.is_some_and(|id| id != ticket.id) {
                    let rule = "is for another call; repeat the target, tenant and id of the request that got it";
                    return Err(malformed("ticket", rule.into()));
                }
                let attempt = match naming.attempt {
                    Some(_) => of_run(&ticket.id),
                    None => ticket.attempt,
                };
                (ticket.id, attempt, ticket.ask)
            }
        };
        let (ask, leaps) = match naming.sequence {
            Some(sequence) => (*asks_of(sequence)?.start() - 1, &[][..]),
            None => (floor.max(CLOCK_ASKS_FROM + clock(wall).1), &LEAPS[..]),
        };
        Ok(Some(Identity {
            id,
            attempt,
            ask,
            leaps,
            is_named: true,
        }))
    }

    pub(super) fn is_named(&self) -> bool {
        self.is_named
    }

    /// The number of the last ask.
    pub(super) fn last_ask(&self) -> u32 {
        self.ask
    }

    /// Numbers the next ask.
    pub(super) fn next_ask(&mut self) -> u32 {
        self.ask = self.ask.saturating_add(1);
        // Any other multiple would tell a branch that the numbers below it are unused.
        if self.ask != FIRST_ASK && self.ask.is_multiple_of(FIRST_ASK) {
            self.ask += 1;
        }
        self.ask
    }

    /// Notes that the rules have taken an ask for the current one. From now on a stale one means that a newer request has come.
    pub(super) fn confirm(&mut self) {
        self.leaps = &[];
    }

    /// Moves ahead after a stale ask. False if that cannot help.
    pub(super) fn leap(&mut self, wall: Duration) -> bool {
        let Some((leap, rest)) = self.leaps.split_first() else {
            return false;
        };
        self.leaps = rest;
        self.ask = self.ask.max(CLOCK_ASKS_FROM + clock(wall).1 + leap);
        true
    }
}

/// The ask numbers of the request with this number.
///
/// # Errors
/// `MALFORMED` if there is no such request.
pub(super) fn asks_of(sequence: u64) -> Result<RangeInclusive<u32>, WireError> {
    let valid = Some(sequence).filter(|it| (1..=SEQUENCE_MAX).contains(it));
    let Some(sequence) = valid.and_then(|it| u32::try_from(it).ok()) else {
        let rule = format!("must be 1 to {SEQUENCE_MAX}; to go on, begin a new attempt");
        return Err(malformed("sequence", rule));
    };
    Ok(FIRST_ASK.max((sequence - 1) * ASKS_PER_REQUEST)..=sequence * ASKS_PER_REQUEST - 1)
}

/// The era, and the ticks since it began.
fn clock(wall: Duration) -> (u32, u32) {
    let ticks = wall.as_millis() / TICK_MS;
    let parts = [ticks >> CLOCK_BITS, ticks % (1 << CLOCK_BITS)];
    parts.map(|it| u32::try_from(it).unwrap_or(0)).into()
}

/// The attempt of a run of the call with this target, tenant and id. In a new era the ask numbers begin again, so it is another
/// one: a call that waits at that moment keeps its place, and at worst one whose answer is lost then is charged twice.
pub(super) fn attempt_of(names: [&str; 3], run: Option<&str>, wall: Duration) -> u64 {
    let mut digest = Context::new(&SHA256);
    digest.update(&clock(wall).0.to_le_bytes());
    for part in names.into_iter().chain(run) {
        digest.update(&(part.len() as u64).to_le_bytes());
        digest.update(part.as_bytes());
    }
    let digest = digest.finish();
    let first = digest.as_ref().first_chunk().copied().unwrap_or_default();
    u64::from_le_bytes(first).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn request(attempt: Option<&str>, is_first: bool, wall_ms: u64) -> Identity {
        let naming = Naming {
            id: Some("call".into()),
            attempt: attempt.map(Into::into),
            ticket: None,
            sequence: is_first.then_some(1),
        };
        let wall = Duration::from_millis(wall_ms);
        Identity::named(("t", "a"), naming, None, wall)
            .unwrap()
            .unwrap()
    }

    proptest! {
        #[test]
        fn a_later_request_gets_ahead_whatever_its_clock_says(
            at in 1_790_000_000_000_u64..1_900_000_000_000,
            asks in 1..5000_u64,
            behind_ms in 0..86_000_000_u64,
            is_first: bool,
        ) {
            let mut earlier = request(None, is_first, at);
            let last = (0..asks).map(|_| earlier.next_ask()).max().unwrap();
            let wall_ms = at + asks * 20 - behind_ms;
            let mut later = request(None, false, wall_ms);
            while later.attempt == earlier.attempt && later.next_ask() <= last {
                prop_assert!(later.leap(Duration::from_millis(wall_ms)));
            }
        }
    }

    #[test]
    fn only_the_very_first_ask_may_start_on_a_block() {
        for (is_first, expected) in [(true, vec![0]), (false, vec![])] {
            let mut identity = request(None, is_first, 1_800_000_000_000);
            let multiples = (0..5000).filter(|_| identity.next_ask().is_multiple_of(1024));
            assert_eq!(Vec::from_iter(multiples), expected);
        }
    }

    #[test]
    fn each_run_is_an_attempt_of_its_own() {
        let [none, one, two] = [None, Some("1"), Some("2")].map(|it| request(it, false, 5).attempt);
        assert!(none != one && one != two);
        assert_eq!(request(Some("1"), true, 60_000).attempt, one);
    }
}

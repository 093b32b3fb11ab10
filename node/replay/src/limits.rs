//! The bounds of recordings and replays, with their units and reasons.

use weir_admission::Micros;

pub(crate) const SECOND: Micros = 1_000_000;
pub(crate) const DAY: Micros = 86_400 * SECOND;

/// The longest recording: ten periods of the usual limits, and still the demand of now.
pub const SPAN_MAX: Micros = 600 * SECOND;
/// Asks, releases, cancels and reports of one target. That is 50,000 calls that never wait, which replay in about a second.
pub const EVENTS_MAX: usize = 100_000;
/// Bytes of one target's events. Usual calls reach [`EVENTS_MAX`] first.
pub const BYTES_MAX: usize = 4 << 20;
/// Repeated asks and heartbeats of one target are kept apart, in this part of both bounds, so that they displace no call.
pub const REPEATS_PART: usize = 4;
/// Bytes of the first chunks of a recording. Most targets of a large cluster have few calls.
pub(crate) const CHUNK_BYTES_MIN: usize = 512;
/// Bytes at which a chunk is closed at the latest. References to names have 15 bits, and an event has less than 16 KiB.
pub(crate) const CHUNK_BYTES_MAX: usize = 16 << 10;

/// The number of a call's first ask if its caller leaves a branch the numbers below. Other clients begin with 1.
pub const FIRST_ASK_IN_STRIDES: u32 = 1_024;
/// An ask with this number or a higher one was numbered by a node's clock, so it may or may not be the first of its
/// call.
pub const CLOCK_ASKS_FROM: u32 = 1 << 31;

/// The longest lead-in: the usual period of a limit. It fills the limits and the queue of a recording that begins in the
/// middle of traffic, and its calls are not compared.
pub const LEAD_IN_MAX: Micros = 60 * SECOND;
/// The lead-in takes at most this part of a recording.
pub const LEAD_IN_PART: u64 = 4;
/// Callers whose accounts and terms are read, the busiest first. That happens on the thread that decides calls.
pub const CALLERS_READ_MAX: usize = 20_000;
/// Callers that are read in one turn of the thread that decides calls: about half a millisecond.
pub const CALLERS_PER_READ: usize = 250;
/// Calls from which estimates learn before a replay begins.
pub(crate) const WARM_UP_CALLS: usize = 128;
/// Steps of both replays together, after which they end early. A step is about one operation of the rules.
pub const STEPS_MAX: u64 = 4_000_000;
/// Tenants in a result.
pub const TENANTS_MAX: usize = 20;
/// Names, or reasons for refusals, that the notes list.
pub(crate) const NAMED_MAX: usize = 5;

/// A replay's time is cluster time plus this, which leaves room for two months of earlier use and for the warm-up before.
pub(crate) const ORIGIN: Micros = 128 * DAY;

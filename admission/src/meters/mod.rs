//! The limits of a target and their use: when a cost fits. Nothing here knows who asks.
//!
//! # Parts
//!
//! - A `Meter` tracks the use of one limit. How capacity returns depends on the limit's [`Kind`](crate::Kind), and the
//!   folder `meter/` has one file for each.
//! - A [`MeterSet`] has the meters that count the same calls. It answers for all of them: a call can start when the
//!   last of its meters has room, and is then charged to each.
//! - [`Dimensions`] gives each dimension of the policy an index, so that a cost is a small array and no name is
//!   compared on the path of an ask.
//! - [`Traffic`] is what a target knows of its starts, whichever meters count them: the latest one, the largest
//!   costs, and the hold after a 429.
//!
//! A target has one of each of the last three. A set borrows the other two and owns nothing that belongs to the whole
//! target. A [`SharedMeter`] is a set of one limit that counts only some calls, with the traffic of those.
//!
//! # The life of a charge
//!
//! [`MeterSet::earliest`] finds the first time at which a cost fits behind the cost of the calls ahead, and changes
//! nothing. If the call is granted, [`MeterSet::charge`] counts it from that start, which may lie slightly in the
//! future. When the call ends, [`MeterSet::settle`] replaces the charge by what was really used, or
//! [`MeterSet::refund`] takes it back. A correction goes to the time of the start, never to the present, so it frees
//! nothing once that start has stopped counting.
//!
//! An estimated cost counts at its [running cost](crate::estimate) until then. A provider may count it only as the
//! answer is produced, so a sliding limit also keeps a second log, in which it counts from the call's end.
//!
//! A prepaid grant is one start with a long window. [`Availability`] says how large it may be, and [`MeterSet::revise`] corrects
//! it in steps.
//!
//! # Why the provider never sees more than the cap
//!
//! The provider counts arrivals, while a meter can only count starts. A grant is valid for its reply window, the way to
//! the provider takes a varying time, and clocks run at different rates. The `Margin` is the sum of these three, and a
//! meter counts each start for that much longer than the limit's period. Two calls that start so far apart arrive at
//! least a period apart.
//!
//! # When the policy changes
//!
//! No change may be a fresh cap. A new meter therefore takes over the use of the old meters of its dimension, and
//! assumes the worst where they know nothing (`change.rs` and `meter/inherit.rs`). A meter that the policy no longer
//! names is *retired*. It delays no call, but is still charged until its use has expired, so that removing a limit and
//! adding it again forgets nothing.

mod change;
mod dimensions;
mod margin;
mod meter;
mod portion;
pub(crate) mod set;
mod shared;
pub(crate) mod traffic;

pub use margin::provider_margin;

pub(crate) use dimensions::Dimensions;
pub(crate) use margin::Start;
pub(crate) use meter::{Pace, Passing, Spacing};
pub(crate) use portion::{Availability, Sizing, freed_in};
pub(crate) use set::{Demand, Earliest, MeterSet};
pub(crate) use shared::SharedMeter;
pub(crate) use traffic::Traffic;

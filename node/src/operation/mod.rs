//! What a node does with a single operation, whether it came from a worker, a branch or an operator.
//!
//! A caller may leave open what the target's policy decides, so the node completes an operation from its replica. [`normalize`]
//! gives each name its stored spelling, [`priority`] chooses a missing priority, and a [`Setting`] reads the provider's response
//! in a release or a report, by which the leader can `bill` the call and find a `fault` of its upstream.
//! The result is [`Checked`], and passes in that form to a branch or to another node. If the rules refuse a name
//! as unknown, [`choices`] adds the valid ones to the error.
//!
//! The order of these steps for a worker's request is in [`request`](crate::request).

mod bill;
mod checked;
pub(crate) mod choices;
mod fault;
pub(crate) mod normalize;
mod prices;
pub(crate) mod priority;
mod setting;

pub(crate) use self::bill::IgnoredNames;
pub(crate) use self::checked::{Checked, Remarks, meaning_in, meaning_of, release_of, report_of};
pub(crate) use self::setting::Setting;

use weir_proto::call::Answer;
use weir_proto::error::WireError;

/// The answer to one operation, or why it has none.
pub(crate) type Answered = Result<Answer, WireError>;

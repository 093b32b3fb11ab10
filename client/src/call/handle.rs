//! Names of calls, gated or not, by which any process can correct their bookings.

use super::upstreams::{UpstreamName, from_hexadecimal};
use crate::clock::since_epoch;
use crate::{Grant, GrantError};
use prost::Message as _;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use weir_proto::v1;

/// What the text of an ungated call begins with, which no grant's does.
const UNGATED: &str = "u1.";

/// Identifies a call that has started work which ends later, such as a batch: [`crate::Guard::handle`],
/// [`crate::Client::settle_response`]. It can be stored as text (`Display`, `FromStr`).
///
/// That of a gated call is its [`Grant`], also as text. That of an ungated call has the call's names and costs.
#[derive(Clone, Debug)]
pub struct Handle(pub(crate) Named);

#[derive(Clone, Debug)]
pub(crate) enum Named {
    Granted(Grant),
    Ungated {
        /// Its report, without its end and its age.
        call: Box<v1::UngatedCall>,
        /// When it was sent, as the time since 1970.
        sent_at: Duration,
        upstream: UpstreamName,
    },
}

impl Handle {
    /// The handle of the call in a report that is made now.
    pub(crate) fn of_report(mut call: v1::UngatedCall, upstream: UpstreamName) -> Handle {
        let sent_at = since_epoch().saturating_sub(Duration::from_micros(call.age_us));
        (call.age_us, call.running) = (0, false);
        let call = Box::new(call);
        Handle(Named::Ungated {
            call,
            sent_at,
            upstream,
        })
    }

    /// Where the call went, as [`crate::Guard::upstream`] has told it. Work that it has started can be polled only there.
    pub fn upstream(&self) -> Option<&str> {
        match &self.0 {
            Named::Granted(grant) => grant.upstream(),
            Named::Ungated { upstream, .. } => upstream.get(),
        }
    }
}

impl From<Grant> for Handle {
    fn from(grant: Grant) -> Handle {
        Handle(Named::Granted(grant))
    }
}

impl fmt::Display for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Named::Granted(grant) => write!(f, "{grant}"),
            Named::Ungated {
                call,
                sent_at,
                upstream,
            } => {
                let bytes = call.encode_to_vec();
                // With the length, text that was cut does not pass for a call with fewer fields.
                write!(f, "{UNGATED}{}.{}.", sent_at.as_millis(), bytes.len())?;
                bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
                write!(f, "{upstream}")
            }
        }
    }
}

impl FromStr for Handle {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Handle, GrantError> {
        match text.strip_prefix(UNGATED) {
            Some(rest) => read_ungated(rest).map(Handle).ok_or(GrantError),
            None => text.parse::<Grant>().map(Handle::from),
        }
    }
}

fn read_ungated(text: &str) -> Option<Named> {
    let (text, upstream) = UpstreamName::split_off(text)?;
    let (millis, rest) = text.split_once('.')?;
    let (length, digits) = rest.split_once('.')?;
    let length: usize = length.parse().ok()?;
    if length == 0 || length.checked_mul(2)? != digits.len() {
        return None;
    }
    let bytes = from_hexadecimal(digits)?;
    Some(Named::Ungated {
        call: Box::new(v1::UngatedCall::decode(bytes.as_slice()).ok()?),
        sent_at: Duration::from_millis(millis.parse().ok()?),
        upstream,
    })
}

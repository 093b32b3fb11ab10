//! Refuses asks for overload before they are parsed, with answers that were written before.

use super::{Api, Failure, Request, Response};
use crate::access::Caller;
use crate::delegate::DEFAULT_TENANT;
use crate::limits::RETURNS_PER_CLIENT_MAX;
use crate::overload::{Pause, PerPause, paused_until};
use crate::request::AskNames;
use http::HeaderName;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::Instant;
use weir_proto::error::{Reason, WireError};

/// A header and no field, because older nodes refuse fields that they do not know.
const ASKS: HeaderName = HeaderName::from_static("weir-asks");

/// Why a proxy's call is not to be sent.
pub(crate) enum Refusal {
    /// It was shed before it was parsed, and is already counted as refused.
    Shed(Pause),
    Failed(Failure),
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Refusal {
        Refusal::Failed(failure)
    }
}

/// The few fields of an ask that decide whether it is shed.
#[derive(Deserialize)]
struct Skimmed<'a> {
    target: &'a str,
    #[serde(borrow)]
    tenant: Option<&'a str>,
    #[serde(borrow)]
    id: Option<&'a str>,
    ticket: Option<IgnoredAny>,
}

impl Api {
    /// Judges the body of an ask. One that cannot be skimmed passes, and is judged after its checks. So does one with a ticket.
    pub(super) fn screen_body(&self, caller: &Caller, body: &[u8]) -> Result<(), Pause> {
        if !self.shards.overload().is_shedding() {
            return Ok(());
        }
        match serde_json::from_slice::<Skimmed<'_>>(body) {
            Ok(ask) if ask.ticket.is_none() => self.screen(caller, ask.target, ask.tenant, ask.id),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Adds a time to return to a refusal for overload.
    pub(super) fn with_return(&self, error: WireError) -> WireError {
        if error.reason != Reason::Overloaded {
            return error;
        }
        let now = Instant::now();
        paused_until(error, self.shards.overload().return_at(now), now)
    }

    /// Judges an ask for the delegate by its names.
    ///
    /// # Errors
    /// The ask is shed, and counted as refused.
    pub(crate) fn screen(
        &self,
        caller: &Caller,
        target: &str,
        tenant: Option<&str>,
        id: Option<&str>,
    ) -> Result<(), Pause> {
        // A call that may start on a prepaid grant costs an overloaded leader nothing.
        if self.config.prepaid && id.is_none() && !self.shards.overload().is_limited() {
            return Ok(());
        }
        let tenant = tenant.unwrap_or(DEFAULT_TENANT);
        (self.handler).screen_ask(caller, AskNames { target, tenant, id })
    }
}

/// True if the sender of an ask holds its new calls when it is refused, and has so few under way that each may take a time to return.
pub(super) fn takes_return(request: &Request) -> Result<bool, Failure> {
    let Some(asks) = request.headers().get(ASKS) else {
        return Ok(false);
    };
    let asks = asks.to_str().ok().and_then(|it| it.parse::<u32>().ok());
    let rule = "must be the number of asks that the client has under way, or be left out";
    Ok(asks.ok_or_else(|| Failure::malformed("Weir-Asks", rule))? <= RETURNS_PER_CLIENT_MAX)
}

/// The answer to a request that is shed.
pub(super) fn overloaded(pause: Pause) -> Response {
    static ANSWERS: PerPause<Response> = PerPause::new();
    let answer = ANSWERS.get(pause, |error| Failure::from(error).into_response());
    answer.clone()
}

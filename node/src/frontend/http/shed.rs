//! Refuses asks for overload before they are parsed, with answers that were written before.

use super::{Api, Failure, Response};
use crate::access::Caller;
use crate::delegate::DEFAULT_TENANT;
use crate::overload::{Pause, PerPause};
use crate::request::AskNames;
use serde::Deserialize;
use serde::de::IgnoredAny;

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

/// The answer to a request that is shed.
pub(super) fn overloaded(pause: Pause) -> Response {
    static ANSWERS: PerPause<Response> = PerPause::new();
    let answer = ANSWERS.get(pause, |error| Failure::from(error).into_response());
    answer.clone()
}

//! The proof that a caller may call a method.

use super::Admin;
use crate::access::{Caller, Method};
use tokio::time::Instant;
use weir_admission::Rules;
use weir_proto::error::WireError;

/// A caller that has the right which its method needs, and what else is known of its request. Each method of [`Admin`] takes
/// one, and only [`Authorized::check`] makes one.
#[derive(Clone)]
pub(crate) struct Authorized {
    /// The caller, with the rights that it has now.
    pub(super) caller: Caller,
    /// When it stops waiting.
    pub(super) deadline: Option<Instant>,
    agent: String,
}

impl Authorized {
    /// Checks a caller by this node's copy of the access policy.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` or `FORBIDDEN`; `NO_QUORUM` if the method needs a cluster and this node belongs to none yet.
    pub(crate) fn check(admin: &Admin, caller: &Caller, method: Method) -> Result<Self, WireError> {
        Ok(Authorized {
            caller: admin.authorize(caller, method)?,
            deadline: None,
            agent: String::new(),
        })
    }

    /// Adds the client's user agent and deadline.
    pub(crate) fn for_client(mut self, agent: &str, deadline: Option<Instant>) -> Authorized {
        (self.agent, self.deadline) = (agent.to_owned(), deadline);
        self
    }

    /// The client's user agent; empty if it has named none.
    pub(super) fn agent(&self) -> &str {
        &self.agent
    }

    /// The newest rules whose keys the client is taken to know. Weir's clients drop unknown fields. From version 4 of the rules on,
    /// they name their version, as in `weir-client/4`. The libraries of other languages keep such fields.
    pub(super) fn known_rules(&self) -> Rules {
        if self.agent.starts_with("tonic/") || self.agent.starts_with("weir-client ") {
            return Rules::V3;
        }
        let rest = self.agent.strip_prefix("weir-client/");
        let number = rest.and_then(|it| it.split(' ').next()?.parse::<u32>().ok());
        number.and_then(Rules::from_number).unwrap_or(Rules::NEWEST)
    }
}

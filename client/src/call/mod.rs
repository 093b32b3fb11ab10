//! A call, from the caller's description of it to the report of what it used.
//!
//! The caller describes it as a [`Call`], which is checked once and then shared as a [`CheckedCall`]. An [`attempt`] asks
//! the cluster about it until there is an [`answer`]:
//!
//! - If it is **admitted**, the caller gets a [`guard`]: the permission to send once. [`lateness`] decides for how long that
//!   permission lasts, which is the client's part in keeping the cap. Settling or dropping the guard releases the [`grant`].
//! - If it is **deferred**, the caller gets a [`ticket`] that keeps its place in the queue, and frees its slot. It comes back
//!   on a timer, or earlier if it waits in this process: the node then sends a wake, which [`wake_registry`] passes to the
//!   attempt. A [`turn`] is that kind of waiting for callers that drive the loop themselves.
//! - If it is **rejected**, asking again will not help.
//!
//! With [`prepaid`] grants, one attempt asks for many calls, and each of those gets its guard without asking. A call that lists
//! [`upstreams`] is told in its guard where to go.
//!
//! Three numbers make every message safe to repeat. The call's id stays the same through all retries of the work. Each run of
//! the work is an attempt with a random id, and each ask of an attempt has the next number. The cluster acts only on the newest
//! ask, so a duplicate, a straggler or a crash never charges a call twice.

pub(crate) mod answer;
pub(crate) mod attempt;
mod check;
pub(crate) mod grant;
pub(crate) mod guard;
pub(crate) mod handle;
pub(crate) mod lateness;
pub(crate) mod prepaid;
mod terms;
pub(crate) mod ticket;
pub(crate) mod turn;
pub(crate) mod upstreams;
pub(crate) mod wake_registry;

use self::check::check;
use self::terms::{Fields, Terms};
use crate::limits::TRACEPARENT_BYTES_MAX;
use crate::outage::spent::Subject;
use crate::rng::ClientRng;
use crate::{Error, Ticket};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use weir_admission::{Amounts, DimensionName, TargetName};
use weir_proto::frame::{AskNumbers, CallTerms, Operation};
use weir_proto::spelling::composed;
use weir_proto::v1::{AdmitRequest, CancelRequest};

/// One logical call: target, tenant, priority and cost.
///
/// Its id is its idempotency key and its place in the queue. It is random unless set. Keep the `Call` (or its id)
/// over all retries of the same work, and create a new one for new work.
#[derive(Clone, Debug, derive_more::PartialEq)]
pub struct Call {
    terms: Terms,
    /// True if the call must not start on a prepaid grant.
    #[partial_eq(skip)]
    is_single: bool,
    pub(crate) deadline: Option<Duration>,
    /// After a failover, the time at which the deadline of the first try ends. It counts in place of `deadline`.
    pub(crate) deadline_at: Option<Instant>,
    pub(crate) handling: Handling,
}

/// What a call says about its asks, beyond their terms.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Handling {
    pub(crate) traceparent: Option<Arc<AsciiMetadataValue>>,
    /// True if its asks are unary calls even where there is a session.
    pub(crate) is_unary: bool,
    /// True if only the cluster may decide it.
    pub(crate) is_gated: bool,
}

impl Eq for Call {}

impl Call {
    /// A call with a random id and no cost yet. Names are 1-128 bytes without control characters. The priority may be
    /// `""` if the target has only one.
    pub fn new(
        target: impl Into<String>,
        tenant: impl Into<String>,
        priority: impl Into<String>,
    ) -> Call {
        Call {
            terms: Terms::new(Fields::new(target.into(), tenant.into(), priority.into())),
            is_single: false,
            deadline: None,
            deadline_at: None,
            handling: Handling::default(),
        }
    }

    /// Sets the call's id, 1-128 bytes: for work that another process may run again. Such a call asks [singly](Call::singly).
    pub fn id(self, id: impl Into<String>) -> Call {
        self.drawn_id(id).singly()
    }

    /// Sets a random id that a binding has drawn, and that is used only if the call asks. No part of the stable interface.
    #[doc(hidden)]
    pub fn drawn_id(mut self, id: impl Into<String>) -> Call {
        self.terms.set_id(id.into());
        self
    }

    /// Never starts the call on a [prepaid](crate::Options::prepaid) grant. It then has a grant of its own, which can be
    /// detached, and whose receipt has a price.
    pub fn singly(mut self) -> Call {
        self.is_single = true;
        self
    }

    /// Lets the call fail with [`Error::Unavailable`](crate::Error::Unavailable) in an outage, whatever the mode and the last
    /// refusals say. It is for the gateway.
    #[doc(hidden)]
    pub fn only_gated(mut self) -> Call {
        self.handling.is_gated = true;
        self
    }

    /// Asks what the caller has left after this call, which [`Guard::remaining`](crate::Guard::remaining) then tells. Such a call
    /// asks [singly](Call::singly).
    pub fn with_remaining(mut self) -> Call {
        self.terms.to_mut().with_remaining = true;
        self.singly()
    }

    /// Promises that the call is [watched](crate::provider::watched::Running::with_heartbeats) while it runs. Shared with the gateway,
    /// and no part of the stable interface.
    #[doc(hidden)]
    pub fn sends_heartbeats(mut self) -> Call {
        self.terms.to_mut().sends_heartbeats = true;
        self.singly()
    }

    /// Units the call uses in a dimension; the lower bound if [`Call::cost_max`] is set too. At least one
    /// dimension must be above zero; at most 8 are allowed.
    pub fn cost(mut self, dimension: impl Into<String>, units: u64) -> Call {
        self.terms.to_mut().cost.insert(dimension.into(), units);
        self
    }

    /// Upper bound of the units in a dimension, for example input tokens plus the maximum output tokens. Never
    /// below the cost.
    pub fn cost_max(mut self, dimension: impl Into<String>, units: u64) -> Call {
        self.terms.to_mut().cost_max.insert(dimension.into(), units);
        self
    }

    /// Attaches a label, for example the model. At most 8. Reusing an id with different labels is a conflict.
    /// Limits and prices can depend on labels. They are stored in the cluster's log, so give the id of a key and never the key.
    pub fn label(mut self, name: impl Into<String>, value: impl Into<String>) -> Call {
        self.terms.to_mut().labels.insert(name.into(), value.into());
        self
    }

    /// Give up after this time, counted from each [`crate::Client::try_admit`] or
    /// [`crate::Client::admit_wait`]. A [failover](crate::Guard::failover) does not begin it anew.
    pub fn deadline(mut self, deadline: Duration) -> Call {
        self.deadline = Some(deadline);
        self.deadline_at = None;
        self
    }

    /// The caller's span, as the value of the W3C header: the node's spans of each ask become its children. Sent only
    /// with [`crate::Transport::Unary`], since a session carries many callers' asks together. Ignored if malformed.
    pub fn traceparent(mut self, traceparent: &str) -> Call {
        let is_short = traceparent.len() <= TRACEPARENT_BYTES_MAX;
        self.handling.traceparent = traceparent.parse().ok().filter(|_| is_short).map(Arc::new);
        self
    }

    /// Sends this call's asks as [`crate::Transport::Unary`] does, so that they carry its `traceparent`. No part of the stable
    /// interface.
    #[doc(hidden)]
    pub fn unary(mut self) -> Call {
        self.handling.is_unary = true;
        self
    }

    /// The id, to be stored with a [`crate::Ticket`].
    pub fn admission_id(&self) -> &str {
        self.terms.draw_id(rand::random);
        self.terms.id()
    }

    /// The name of the target.
    pub fn target(&self) -> &str {
        self.terms.target()
    }

    pub(crate) fn terms(&self) -> &Fields {
        &self.terms
    }

    /// A call whose time is over gets the error of an ask.
    pub(crate) fn may_be_prepaid(&self) -> bool {
        !self.is_single && self.terms.routing.is_none() && self.deadline != Some(Duration::ZERO)
    }
}

/// A validated call in its wire form. Calls that the cluster would reject as malformed must not go out ungated
/// either, so they are rejected here.
#[derive(Clone, Debug)]
pub(crate) struct CheckedCall {
    pub(crate) target: TargetName,
    terms: Terms,
    pub(crate) handling: Handling,
}

impl CheckedCall {
    /// Checks every rule of the protocol that does not depend on a policy, as a node would.
    pub(crate) fn new(call: &Call, rng: &ClientRng) -> Result<CheckedCall, Error> {
        let terms = &call.terms;
        terms.draw_id(|| rng.admission_id());
        Ok(CheckedCall {
            target: check(terms)?,
            terms: terms.clone(),
            handling: call.handling.clone(),
        })
    }

    /// An ask of a cache, which makes only valid ones, with a new id.
    pub(crate) fn for_refill(
        target: TargetName,
        ask: AdmitRequest,
        rng: &ClientRng,
    ) -> CheckedCall {
        let terms = Terms::new(ask.into());
        terms.draw_id(|| rng.admission_id());
        CheckedCall {
            target,
            terms,
            handling: Handling::default(),
        }
    }

    /// True if the call asks for a prepaid grant.
    pub(crate) fn is_for_many(&self) -> bool {
        self.terms.calls > 0
    }

    /// True if the call leaves the choice of its upstream to the cluster.
    pub(crate) fn is_routed(&self) -> bool {
        self.terms.routing.is_some()
    }

    /// The name of an upstream as the call has it, which may be another Unicode spelling; `None` unless the call lists it.
    pub(crate) fn listed(&self, upstream: &str) -> Option<Box<str>> {
        let mut names = self.terms.routing.as_ref()?.upstreams.iter();
        let name = names.find(|it| composed(it) == composed(upstream))?;
        Some(name.as_str().into())
    }

    /// A copy with the same id that asks for one call instead of a prepaid grant.
    pub(crate) fn for_one(&self) -> CheckedCall {
        let mut call = self.clone();
        call.terms.to_mut().calls = 0;
        call
    }

    /// An ask without attempt and number.
    pub(crate) fn ask(&self) -> AdmitRequest {
        self.terms.ask()
    }

    /// The call's names, costs and labels, with its id.
    pub(crate) fn subject(&self) -> Subject<'_, Fields> {
        Subject {
            terms: &self.terms,
            id: self.terms.id(),
        }
    }

    /// Encodes an ask for a session.
    pub(crate) fn write_ask(&self, numbers: AskNumbers, operation: &mut Operation) {
        // The check has drawn the id.
        let id = self.terms.id_bytes().unwrap_or_default();
        operation.set_ask(&*self.terms, id, numbers);
    }

    /// The request to cancel what the attempt got by asks up to the ticket's.
    pub(crate) fn cancel(&self, ticket: Ticket) -> CancelRequest {
        CancelRequest {
            target: self.terms.target().to_owned(),
            tenant: self.terms.tenant().to_owned(),
            admission_id: self.terms.id().to_owned(),
            attempt: ticket.attempt,
            ask: ticket.ask,
        }
    }
}

/// Checks the name of a target.
pub(crate) fn target_name(target: &str) -> Result<TargetName, Error> {
    TargetName::new(target).map_err(|error| Error::invalid(format!("target {error}")))
}

/// Checks the units per dimension of a cost or of actual use.
pub(crate) fn check_amounts(field: &str, units: &BTreeMap<String, u64>) -> Result<Amounts, Error> {
    let mut list = Vec::with_capacity(units.len());
    for (dimension, units) in units {
        let invalid = |error| Error::invalid(format!("{field}[{dimension:?}] {error}"));
        list.push((DimensionName::new(dimension).map_err(invalid)?, *units));
    }
    Amounts::new(list).map_err(|error| Error::invalid(format!("{field} {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call() -> Call {
        Call::new("openai/gpt-5", "acme", "p1").cost("tokens", 10)
    }

    fn checked(call: &Call) -> Result<CheckedCall, Error> {
        CheckedCall::new(call, &ClientRng::new(Some(1)))
    }

    fn id_on_the_wire(call: &Call) -> String {
        checked(call).unwrap().ask().admission_id
    }

    #[test]
    fn malformed_calls_are_rejected() {
        let long = "x".repeat(129);
        let many = |n: u32| (0..n).fold(call(), |call, n| call.label(format!("l{n}"), "v"));
        let bad = [
            (Call::new("", "acme", "p1").cost("tokens", 1), "target"),
            (
                Call::new("t", long.clone(), "p1").cost("tokens", 1),
                "tenant",
            ),
            (Call::new("t", "acme", "p\n1").cost("tokens", 1), "priority"),
            (call().id(""), "admission_id"),
            (call().id(long.clone()), "admission_id"),
            (Call::new("t", "acme", "p1"), "cost must have"),
            (
                Call::new("t", "acme", "p1").cost("tokens", 0),
                "cost must have",
            ),
            (call().cost("", 1), "cost[\"\"]"),
            (call().cost("money", u64::MAX), "cost"),
            (call().cost_max("tokens", 9), "cost_max"),
            (
                (0..9).fold(call(), |call, n| call.cost(format!("d{n}"), 1)),
                "cost",
            ),
            (many(9), "labels"),
            (many(8).upstreams(["a"]), "labels"),
            (call().label("provider", "a").upstreams(["a"]), "labels"),
            (call().upstreams(["a", long.as_str()]), "upstreams[1]"),
            (
                call().upstreams((0..17).map(|n| n.to_string())),
                "upstreams",
            ),
            (call().avoid(["a"]), "avoid"),
            (call().affinity("chat"), "affinity"),
            (call().id("a\nb"), "admission_id"),
            (call().label("prompt", "x".repeat(129)), "labels"),
            (
                (0..8).fold(call(), |call, n| call.cost_max(format!("d{n}"), 1)),
                "cost and cost_max together",
            ),
        ];
        for (call, field) in bad {
            match checked(&call) {
                Err(Error::Invalid { message }) => {
                    assert!(message.starts_with(field), "{message:?} is about {field:?}");
                }
                other => panic!("{field}: {other:?}"),
            }
        }
        assert!(checked(&many(8)).is_ok());
    }

    #[test]
    fn the_bound_is_the_maximum_cost_in_every_dimension() {
        let call = call()
            .cost("requests", 1)
            .cost_max("tokens", 50)
            .cost_max("images", 2);
        let bound: Vec<_> = check::bound_of(&call.terms).into_iter().collect();
        let expected = [("images", 2), ("requests", 1), ("tokens", 50)];
        assert_eq!(
            bound,
            expected.map(|(name, units)| (name.to_owned(), units))
        );
    }

    #[test]
    fn changing_a_call_leaves_its_attempts_alone() {
        let original = call();
        let before = checked(&original).unwrap();
        let after = checked(&original.cost("tokens", 11)).unwrap();
        assert_eq!([before, after].map(|it| it.ask().cost["tokens"]), [10, 11]);
    }

    #[test]
    fn ids_are_random_unless_set() {
        assert_ne!(call().admission_id(), call().admission_id());
        assert_eq!(call().id("mine").admission_id(), "mine");
    }

    #[test]
    fn a_clone_keeps_the_id_unless_it_sets_its_own() {
        let original = call();
        let (clone, renamed) = (original.clone(), original.clone().id("mine"));
        assert_eq!(clone, original);
        assert_ne!(call(), original);
        assert_eq!(id_on_the_wire(&clone), original.admission_id());
        assert_eq!(call().id(original.admission_id()), original);
        assert_ne!(renamed, original);
        let original = call();
        let changed = original.clone().cost("tokens", 11).clone().label("a", "b");
        assert_eq!(changed.admission_id(), original.admission_id());
    }

    #[tokio::test]
    async fn ids_follow_the_seed_only_in_simulated_time() {
        assert_ne!(id_on_the_wire(&call()), id_on_the_wire(&call()));
        tokio::time::pause();
        assert_eq!(id_on_the_wire(&call()), id_on_the_wire(&call()));
    }
}

//! What differs for the calls of a proxy: its users choose parts of them, and it never comes back for an answer.

use super::settle::may_succeed_later;
use super::{Delegate, DelegatedCall, Naming, Permit, lock};
use crate::access::Caller;
use crate::limits::{PROXY_WARNING_EVERY, SETTLE_LATER_FOR};
use crate::telemetry::metrics::{Protocol, ProxyOutcome};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use weir_proto::call::{Release, UngatedCall};
use weir_proto::error::WireError;
use weir_proto::v1;

/// When each kind of warning was last logged. Their texts may quote a proxy's users, so the log cannot tell that they repeat.
#[derive(Default)]
pub(super) struct Warned(Mutex<BTreeMap<&'static str, Instant>>);

impl Warned {
    /// True if a warning of this kind is to be logged now.
    pub(super) fn is_due(&self, kind: &'static str) -> bool {
        let mut warned = lock(&self.0);
        let is_due = (warned.get(kind)).is_none_or(|at| at.elapsed() >= PROXY_WARNING_EVERY);
        if is_due {
            warned.insert(kind, Instant::now());
        }
        is_due
    }
}

impl Permit {
    /// The permit for a peek, which charges nothing.
    pub(super) fn of_peek(is_ungated: bool) -> Permit {
        Permit {
            grant: String::new(),
            at: Instant::now(),
            send_within: Duration::ZERO,
            admitted: v1::Admitted::default(),
            is_ungated,
            is_prepaid: false,
        }
    }
}

/// The answer for a call whose grant is given back.
pub(super) fn starts_too_late(admitted: &v1::Admitted) -> v1::Rejected {
    v1::Rejected {
        reason: v1::RejectReason::Deadline.into(),
        message: "the call cannot start before its proxy stops waiting".into(),
        earliest_in_us: admitted.start_in_us,
        ..v1::Rejected::default()
    }
}

impl Delegate {
    /// Marks a call as a proxy's, names it, and gives it its deadline.
    ///
    /// Each request is a new attempt. Otherwise a user who repeats an `id` would have the earlier charge taken back, although that
    /// call was sent. Without an id nobody can return to a place, so the call only gets one if it can start within its wait.
    pub(crate) fn name_proxied(&self, call: &mut DelegatedCall, id: Option<String>) {
        call.is_proxied = true;
        call.deadline = id.is_none().then_some(call.wait);
        call.naming = Naming {
            attempt: id.is_some().then(|| self.random_name()),
            sequence: id.is_some().then_some(1),
            ticket: None,
            id,
        };
    }

    /// Ends a grant in the background. If its shard does not answer, the release is kept.
    pub(crate) fn release_later(self: &Arc<Self>, caller: &Caller, grant: String, it: Release) {
        let ended_at = Instant::now();
        self.later(caller, move |delegate, context| {
            let (grant, release) = (grant.clone(), it.clone());
            async move {
                let caller = &context.caller;
                let released = delegate.release(caller, &grant, release.clone(), None);
                let released = released.await;
                // At half of its time, so that the last try is certain to see it.
                let is_overdue = ended_at.elapsed() >= SETTLE_LATER_FOR / 2;
                let may_succeed = (released.as_ref())
                    .is_err_and(|it| delegate.caller_for_retry(caller, it).is_some());
                if is_overdue && may_succeed && delegate.corrects_estimates() {
                    delegate.keep_release(caller, grant, &release, ended_at);
                    return Ok(());
                }
                delegate.note_failure("a proxy's call cannot be released", caller, released)
            }
        });
    }

    /// Charges a call that a proxy has sent without a grant, in the background. If its shard cannot take it now, it waits with the
    /// calls that this node has let through, because that may last for longer than a request is repeated.
    pub(crate) fn charge_later(self: &Arc<Self>, caller: &Caller, mut call: UngatedCall) {
        call.admission_id = self.random_name();
        self.later(caller, move |delegate, context| {
            let call = call.clone();
            async move {
                let (caller, sent_at) = (&context.caller, delegate.wall());
                let reported = match delegate.report(caller, vec![(call.clone(), None)]).await {
                    Err(error) if may_succeed_later(&error) => {
                        delegate.report_again(caller, call, sent_at)
                    }
                    reported => reported.map(drop),
                };
                delegate.note_failure("a proxy's call cannot be charged", caller, reported)
            }
        });
    }

    /// Counts what has become of a proxy's request.
    pub(crate) fn count_proxied(&self, protocol: Protocol, outcome: ProxyOutcome) {
        self.metrics.proxies.count(protocol, outcome);
    }

    /// Tells the operator what only the proxy's user would see otherwise, or nobody.
    pub(crate) fn warn_of_proxy(&self, kind: &'static str, detail: &str) {
        if self.warned.is_due(kind) {
            tracing::warn!(kind, detail, "a proxy's request needs attention");
        }
    }

    fn note_failure<T>(
        &self,
        kind: &'static str,
        caller: &Caller,
        result: Result<T, WireError>,
    ) -> Result<(), WireError> {
        result.map(drop).inspect_err(|error| {
            if self.caller_for_retry(caller, error).is_none() {
                self.warn_of_proxy(kind, &error.message);
            }
        })
    }

    fn random_name(&self) -> String {
        format!("{:016x}{:016x}", self.draw(), self.draw())
    }
}

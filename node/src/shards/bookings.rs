//! Tells operators of calls whose prices are guesses: by a metric, and by a warning once an hour for each target and cause.

mod paces;

pub(crate) use self::paces::Course;
use self::paces::Paces;
use crate::limits::BILLING_WARNING_EVERY;
use crate::telemetry::metrics::BookingMetrics;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::time::Instant;
use weir_admission::{Booking, DimensionName, EstimateCause, TargetName};
use weir_text::plural::quoted;

/// Watches what this node books as a leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Bookings {
    metrics: BookingMetrics,
    warned: Arc<Mutex<BTreeMap<Subject, Instant>>>,
    pub(crate) paces: Arc<Paces>,
}

/// What a warning is about: a target, and the cause of an estimate or `None` for calls that cost nothing by mistake.
type Subject = (TargetName, Option<EstimateCause>);

impl Bookings {
    pub(super) fn new(metrics: BookingMetrics) -> Bookings {
        let (warned, paces) = Default::default();
        Bookings {
            metrics,
            warned,
            paces,
        }
    }

    /// Counts the estimates among the bookings of an entry.
    pub(super) fn note(&self, bookings: &[(TargetName, Booking)]) {
        for (target, booking) in bookings {
            let Some((cause, calls)) = booking.estimated else {
                continue;
            };
            self.metrics.estimated(target, cause, calls);
            if self.may_warn((target.clone(), Some(cause))) {
                tracing::warn!(
                    target_name = %target,
                    cause = cause.as_str(),
                    "a call's price was booked as an estimate, because {}",
                    explanation(cause)
                );
            }
        }
    }

    /// Warns of a call that has prices, and has used nothing that they apply to.
    pub(crate) fn note_unpriced(&self, target: &TargetName, priced: &[&DimensionName]) {
        if self.may_warn((target.clone(), None)) {
            tracing::warn!(
                target_name = %target,
                "a call named no dimension that has a price, so it spent no budget; name one of {} in its cost or its use",
                quoted(priced.iter().map(|it| it.as_str()))
            );
        }
    }

    /// Counts a call whose prices do not cover `what` for sure, and warns of the first.
    pub(crate) fn note_doubt(&self, target: &TargetName, what: &str) {
        if self.metrics.unpriced(target, what) {
            tracing::warn!(
                target_name = %target,
                what,
                "a call has used something that has no sure price; give it one, or list a count in its profile's `free`"
            );
        }
    }

    fn may_warn(&self, subject: Subject) -> bool {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent = |at: &Instant| at.elapsed() < BILLING_WARNING_EVERY;
        if warned.get(&subject).is_some_and(is_recent) {
            return false;
        }
        // So that those of deleted targets do not pile up.
        warned.retain(|_, at| is_recent(at));
        warned.insert(subject, Instant::now());
        true
    }
}

/// What has happened, and what an operator can do about it.
fn explanation(cause: EstimateCause) -> &'static str {
    match cause {
        EstimateCause::NoUsage => {
            "its usage is unknown; release it with its response or its actual use"
        }
        EstimateCause::Partial => "its response was not read to the end",
        EstimateCause::NoResponse => "it timed out or failed without a response",
        EstimateCause::Expired => {
            "it was not released in time; extend long calls, and release every call"
        }
        EstimateCause::Running => "it still ran after an outage; its release corrects that",
        EstimateCause::Background => {
            "it has started work that ends later; release it again with that work's usage"
        }
        EstimateCause::DefaultPrice => {
            "its prices are a guess; give its model, tools and service tier prices of their own"
        }
        _ => "its use or its prices are unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_target_and_cause_draws_one_warning_an_hour() {
        let bookings = Bookings::new(BookingMetrics::default());
        let warns = |target, cause| bookings.may_warn((TargetName::new(target).unwrap(), cause));
        let partial = Some(EstimateCause::Partial);
        assert!(warns("a", partial) && warns("b", partial) && warns("a", None));
        tokio::time::advance(BILLING_WARNING_EVERY / 2).await;
        assert!(!warns("a", partial));
        tokio::time::advance(BILLING_WARNING_EVERY / 2).await;
        assert!(warns("a", partial));
        assert_eq!(bookings.warned.lock().unwrap().len(), 1);
    }
}

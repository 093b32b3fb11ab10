//! Remembers who has reported the waits that may hold a target, so that an operator can tell who has caused a hold.

use super::Target;
use crate::encoding::codec::{canonical, canonical_newtype};
use crate::limits::{PROBE_EVERY, REPORTED_WAIT_MIN, REPORTED_WAITS_MAX};
use crate::types::time::Time;
use crate::{
    CallOutcome, LabelName, LabelValue, Micros, Principal, Release, ReportedWait, Verdict,
};
use std::cmp::Reverse;

/// The longest wait that one principal has reported for one model.
#[derive(Debug)]
pub(crate) struct Wait {
    principal: Principal,
    model: Option<LabelValue>,
    at: Time,
    wait: Micros,
}

canonical!(Wait {
    principal,
    model,
    at,
    wait
});

impl Wait {
    fn until(&self) -> Time {
        self.at.after(self.wait)
    }
}

/// The reported waits that end last, the latest first.
#[derive(Debug, Default)]
pub(crate) struct Waits(Vec<Wait>);

canonical_newtype!(Waits);

impl Waits {
    /// Remembers a wait, if it is among those that end last.
    pub(crate) fn note(&mut self, new: Wait) {
        let is_like = |it: &Wait| (&it.principal, &it.model) == (&new.principal, &new.model);
        if self
            .0
            .iter()
            .any(|it| is_like(it) && it.until() >= new.until())
        {
            return;
        }
        self.0.retain(|it| it.until() > new.at && !is_like(it));
        self.0.push(new);
        self.0.sort_by_key(|it| Reverse(it.until()));
        self.0.truncate(REPORTED_WAITS_MAX);
    }

    pub(super) fn view(&self, now: Time) -> Vec<ReportedWait> {
        let waits = self.0.iter().filter(|it| it.until() > now);
        let view = |it: &Wait| ReportedWait {
            principal: it.principal.clone(),
            model: it.model.clone(),
            wait: it.wait,
            age: now.since(it.at),
        };
        waits.map(view).collect()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

impl Target {
    /// The wait that a release reports, if its grant is live and an operator would notice the hold.
    #[inline]
    pub(crate) fn reported_wait(&self, now: Time, release: &Release) -> Option<Wait> {
        let of_outcome = match release.outcome {
            CallOutcome::Throttled { retry_after } => retry_after,
            CallOutcome::Ok | CallOutcome::Failed | CallOutcome::NotSent => 0,
        };
        let of_response = release.response.as_ref().map_or(0, |it| match it.verdict {
            // Such a hold lasts until a probe succeeds, and each that fails is reported again.
            Verdict::Exhausted | Verdict::Unpaid => it.wait.max(2 * PROBE_EVERY),
            Verdict::Throttled | Verdict::Overloaded => it.wait,
            Verdict::Ok | Verdict::Failed | Verdict::TooLarge => 0,
        });
        let wait = of_outcome.max(of_response);
        if wait < REPORTED_WAIT_MIN || !self.rules.isolates_tenants() {
            return None;
        }
        let labels = self
            .grants
            .live(release.grant)?
            .debits
            .as_ref()
            .map(|it| &it.labels);
        Some(Wait {
            principal: release.principal.clone(),
            model: labels.and_then(|it| it.named(LabelName::MODEL)).cloned(),
            at: now,
            wait,
        })
    }

    pub(crate) fn note_wait(&mut self, wait: Wait) {
        self.waits.note(wait);
    }
}

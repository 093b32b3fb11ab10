//! Cluster time of a plan.

use super::Number;
use weir_admission::{AdmitOutcome, ExtendOutcome, Outcome};

/// The current time, and interesting times from earlier outcomes.
#[derive(Debug, Default)]
pub(super) struct Clock {
    pub(super) now: u64,
    moments: [u64; 4],
}

impl Clock {
    /// Advances the time by a span. The last two units jump close to a remembered time, or back.
    pub(super) fn wait(&mut self, wait: Number) {
        let (magnitude, unit) = wait.parts();
        self.now = match unit {
            14 => {
                let moment = self.moments[(magnitude & 3) as usize];
                moment.saturating_add(magnitude >> 2).saturating_sub(512)
            }
            15 => self.now.saturating_sub(magnitude),
            _ => self.now.saturating_add(wait.span()),
        };
    }

    pub(super) fn note(&mut self, outcome: &Outcome) {
        let moments = match outcome {
            Outcome::Admit(AdmitOutcome::Admitted(admitted)) => {
                [(0, admitted.start_in), (1, admitted.reply_window)]
            }
            Outcome::Admit(AdmitOutcome::Deferred(deferred)) => {
                [(2, deferred.retry_in), (3, deferred.place_until)]
            }
            Outcome::Extend(ExtendOutcome::Extended { expires_in }) => {
                [(1, *expires_in), (1, *expires_in)]
            }
            Outcome::Admit(AdmitOutcome::Rejected(_))
            | Outcome::Release(_)
            | Outcome::Cancel(_)
            | Outcome::Extend(_)
            | Outcome::Report(_)
            | Outcome::Unwoken
            | Outcome::Policy(_)
            | Outcome::Resumed { .. }
            | Outcome::Upgraded
            | Outcome::Renew(_)
            | Outcome::Seeded
            | Outcome::Refused(_) => return,
        };
        for (place, after) in moments {
            self.moments[place] = self.now.saturating_add(after);
        }
    }
}

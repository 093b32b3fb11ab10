//! Cluster time of a plan.

use super::Number;
use weir_admission::{AdmitOutcome, ExtendOutcome, Outcome, WorkerOutcome};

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
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => {
                [(0, admitted.start_in), (1, admitted.reply_window)]
            }
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) => {
                [(2, deferred.retry_in), (3, deferred.place_until)]
            }
            Outcome::Worker(WorkerOutcome::Extend(ExtendOutcome::Extended { expires_in })) => {
                [(1, *expires_in), (1, *expires_in)]
            }
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(_)))
            | Outcome::Worker(WorkerOutcome::Release(_) | WorkerOutcome::Cancel(_))
            | Outcome::Worker(
                WorkerOutcome::Extend(_) | WorkerOutcome::Report(_) | WorkerOutcome::Unwoken,
            )
            | Outcome::Admin(_)
            | Outcome::System(_)
            | Outcome::Refused(_) => return,
        };
        for (place, after) in moments {
            self.moments[place] = self.now.saturating_add(after);
        }
    }
}

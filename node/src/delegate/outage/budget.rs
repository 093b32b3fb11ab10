//! Bounds the asks that a node repeats, so that failures do not multiply the work of a shard.
//!
//! A retry draws on the budget, and pays that back if it succeeds. So the budget bounds only the retries that are under way or
//! have failed, and a shard that has recovered serves any number of them.

use crate::limits::{RETRIES_MAX, RETRY_EARNED_EVERY};
use tokio::time::Instant;
use weir_client::Budget;

/// One shard's retry budget: a client's, which also earns retries with time.
#[derive(Debug)]
pub(super) struct RetryBudget {
    left: Budget,
    /// The time up to which retries have been earned.
    earned_until: Instant,
}

impl Default for RetryBudget {
    fn default() -> RetryBudget {
        RetryBudget {
            left: Budget::starting_with(RETRIES_MAX, RETRIES_MAX),
            earned_until: Instant::now(),
        }
    }
}

impl RetryBudget {
    /// Takes one retry. False if none is left.
    pub(super) fn draw(&mut self) -> bool {
        let due = self.earned_until.elapsed().as_micros() / RETRY_EARNED_EVERY.as_micros();
        let due = u32::try_from(due).unwrap_or(u32::MAX);
        self.earned_until += RETRY_EARNED_EVERY * due;
        self.left.credit(due);
        self.left.spend()
    }

    /// Gives back a retry that has succeeded.
    pub(super) fn pay_back(&mut self) {
        self.left.credit(1);
    }

    /// Notes a decision.
    pub(super) fn earn(&mut self) {
        self.left.earn();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::DECISIONS_PER_RETRY;
    use tokio::time::advance;

    fn drain(budget: &mut RetryBudget) -> u32 {
        (0..).take_while(|_| budget.draw()).count() as u32
    }

    #[tokio::test(start_paused = true)]
    async fn failed_retries_are_bounded_by_time_and_by_decisions() {
        let mut budget = RetryBudget::default();
        advance(RETRY_EARNED_EVERY * 5000).await;
        assert_eq!(drain(&mut budget), RETRIES_MAX);
        // Looking more often than a retry is earned loses no time.
        let mut earned = 0;
        for _look in 0..9 {
            advance(RETRY_EARNED_EVERY * 2 / 3 + RETRY_EARNED_EVERY / 100).await;
            earned += drain(&mut budget);
        }
        assert_eq!(earned, 6);
        (0..DECISIONS_PER_RETRY * 7).for_each(|_| budget.earn());
        assert_eq!(drain(&mut budget), 7);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_that_succeed_cost_nothing() {
        let mut budget = RetryBudget::default();
        for _retry in 0..RETRIES_MAX * 3 {
            assert!(budget.draw());
            budget.pay_back();
        }
        assert_eq!(drain(&mut budget), RETRIES_MAX);
    }
}

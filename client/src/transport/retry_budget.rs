//! The retry budget: one retry per ten tries. No socket, no clock.
//!
//! Clients that retry after timeouts add load to a server that is already slow, and keep it slow after the
//! cause is gone. The budget limits retries to a tenth of the first tries, plus [`RETRY_RESERVE`]. It is kept
//! per shard, because a shard's leader bears its retries: success at other leaders must not pay for them.
//!
//! A *try* is the first send of something new: a new attempt, a call that returns after a deferral by the
//! cluster, a release, cancel, extension, report or query. A call that returns after a missing or late answer
//! earns nothing: its deferral already paces it. [`crate::transport::retry::RetryState::costs`] defines what costs a
//! retry.

use crate::limits::{RETRY_RESERVE, RETRY_SAVED_MAX, TRIES_PER_RETRY};

/// The retries that one client, or a node for its callers, may still make at one shard.
#[derive(Debug)]
pub struct Budget {
    /// The balance, in fractions of a retry: a try earns one, and a retry costs [`TRIES_PER_RETRY`].
    parts: u32,
    parts_max: u32,
}

impl Budget {
    /// A client's budget.
    pub(crate) fn new() -> Budget {
        Budget::starting_with(RETRY_RESERVE, RETRY_SAVED_MAX)
    }

    /// Starts with `reserve` retries, and saves up at most `saved_max`.
    pub fn starting_with(reserve: u32, saved_max: u32) -> Budget {
        Budget {
            parts: reserve * TRIES_PER_RETRY,
            parts_max: saved_max * TRIES_PER_RETRY,
        }
    }

    /// Counts a try.
    pub fn earn(&mut self) {
        self.parts = (self.parts + 1).min(self.parts_max);
    }

    /// Adds whole retries.
    pub fn credit(&mut self, retries: u32) {
        let parts = retries.saturating_mul(TRIES_PER_RETRY);
        self.parts = self.parts.saturating_add(parts).min(self.parts_max);
    }

    /// Pays for a retry. False if the budget is used up.
    pub fn spend(&mut self) -> bool {
        let left = self.parts.checked_sub(TRIES_PER_RETRY);
        self.parts = left.unwrap_or(self.parts);
        left.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A sequence of tries (`true`) and requested retries (`false`).
    fn history() -> impl Strategy<Value = Vec<bool>> {
        (0.0..1.0_f64)
            .prop_flat_map(|tries| prop::collection::vec(prop::bool::weighted(tries), 0..5_000))
    }

    proptest! {
        #[test]
        fn retries_stay_within_the_reserve_and_a_tenth_of_the_tries(history in history()) {
            let mut budget = Budget::new();
            let (mut tries, mut retries, mut denied) = (0_u32, 0_u32, 0_u32);
            for is_try in history {
                if is_try {
                    budget.earn();
                    tries += 1;
                } else if budget.spend() {
                    retries += 1;
                } else {
                    denied += 1;
                }
                prop_assert!(retries <= RETRY_RESERVE + tries / TRIES_PER_RETRY);
            }
            // Nor is it too strict: no retry is denied before the reserve is used up.
            if denied > 0 && tries <= (RETRY_SAVED_MAX - RETRY_RESERVE) * TRIES_PER_RETRY {
                prop_assert!(retries >= RETRY_RESERVE);
            }
        }

        #[test]
        fn saved_retries_are_bounded(
            before in 0..100_000_u32,
            part in history(),
        ) {
            let mut budget = Budget::new();
            for _ in 0..before {
                budget.earn();
            }
            let (mut tries, mut retries) = (0, 0);
            for is_try in part {
                if is_try {
                    budget.earn();
                    tries += 1;
                } else {
                    retries += u32::from(budget.spend());
                }
            }
            prop_assert!(retries <= RETRY_SAVED_MAX + tries / TRIES_PER_RETRY);
        }
    }

    #[test]
    fn after_the_reserve_ten_tries_earn_one_retry() {
        let mut budget = Budget::new();
        for _ in 0..RETRY_RESERVE {
            assert!(budget.spend());
        }
        assert!(!budget.spend());
        for _ in 0..TRIES_PER_RETRY - 1 {
            budget.earn();
            assert!(!budget.spend());
        }
        budget.earn();
        assert!(budget.spend());
        assert!(!budget.spend());
    }
}

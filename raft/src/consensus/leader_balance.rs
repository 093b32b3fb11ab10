//! Decides when a leader transfers its shard back to the preferred node.
//!
//! Each shard has a preferred leader, so that leaders are spread over the nodes. After a failover another node
//! leads. Once the preferred node has kept up for a few checks in a row, leadership is transferred back. Failed
//! transfers are retried with backoff. A deliberate transfer, by an operator, is left alone for a while, or until
//! the preferred node has been away and is back. A preferred node that keeps losing the lead has to keep up for
//! twice as long each time.

use crate::limits::{
    DELIBERATE_TRANSFER_CHECKS, LOSSES_FORGOTTEN_CHECKS, READY_CHECKS, READY_CHECKS_DOUBLINGS_MAX,
    TRANSFER_RETRY_CHECKS, TRANSFER_RETRY_CHECKS_MAX,
};
use crate::{Leadership, NodeId};

/// How often the preferred leader has lost the lead to an election. Every voter counts that, since any may lead next.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    count: u32,
    /// The term in which it leads, and the checks for which it has.
    leads: Option<(u64, u32)>,
}

impl Losses {
    /// Takes the leadership `now`. `transferred` is the term of the last transfer, which is no loss.
    pub(crate) fn check(
        &mut self,
        now: Leadership,
        preferred: Option<NodeId>,
        transferred: Option<u64>,
    ) {
        if let Some((term, _)) = self.leads.take_if(|(term, _)| *term < now.term) {
            self.count = self
                .count
                .saturating_add(u32::from(transferred != Some(term)));
        }
        if now.leader.is_some() && now.leader == preferred {
            let (_, checks) = self.leads.get_or_insert((now.term, 0));
            *checks = checks.saturating_add(1);
            if *checks >= LOSSES_FORGOTTEN_CHECKS {
                self.count = 0;
            }
        }
    }

    /// The consecutive checks at which the preferred leader has to be ready.
    pub(crate) fn ready_checks(&self) -> u32 {
        READY_CHECKS << self.count.saturating_sub(1).min(READY_CHECKS_DOUBLINGS_MAX)
    }
}

/// The result of one check of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Check {
    /// This node leads, but is not the preferred leader.
    pub(crate) misplaced: bool,
    /// The preferred leader would lead, keeps up, and reaches this node.
    pub(crate) ready: bool,
    /// Leadership was deliberately transferred to this node since the last check.
    pub(crate) transferred: bool,
    /// See [`Losses::ready_checks`].
    pub(crate) ready_checks: u32,
}

/// One group's rebalancing state.
#[derive(Debug)]
pub(crate) struct Balance {
    /// Consecutive checks at which the preferred leader was ready.
    ready: u32,
    /// Checks to skip before the next transfer.
    skip: u32,
    /// Checks to skip after the next failed transfer.
    next_skip: u32,
}

impl Balance {
    pub(crate) fn new() -> Self {
        Self {
            ready: 0,
            skip: 0,
            next_skip: TRANSFER_RETRY_CHECKS,
        }
    }

    /// Takes one check; true if leadership should be transferred now.
    pub(crate) fn check(&mut self, check: Check) -> bool {
        if !check.misplaced {
            *self = Self::new();
            return false;
        }
        if check.transferred {
            self.skip = DELIBERATE_TRANSFER_CHECKS;
        }
        if !check.ready {
            self.ready = 0;
            self.skip = 0;
            return false;
        }
        self.ready = self.ready.saturating_add(1);
        if self.skip > 0 {
            self.skip -= 1;
            return false;
        }
        if self.ready < check.ready_checks {
            return false;
        }
        // If the transfer succeeds, the next check is not misplaced and resets this.
        self.skip = self.next_skip;
        self.next_skip = self
            .next_skip
            .saturating_mul(2)
            .min(TRANSFER_RETRY_CHECKS_MAX);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READY: Check = Check {
        misplaced: true,
        ready: true,
        transferred: false,
        ready_checks: READY_CHECKS,
    };
    const DOWN: Check = Check {
        misplaced: true,
        ready: false,
        transferred: false,
        ready_checks: READY_CHECKS,
    };
    const TRANSFERRED: Check = Check {
        misplaced: true,
        ready: true,
        transferred: true,
        ready_checks: READY_CHECKS,
    };
    const PREFERRED: Check = Check {
        misplaced: false,
        ready: true,
        transferred: false,
        ready_checks: READY_CHECKS,
    };

    fn transfers(balance: &mut Balance, checks: &[Check]) -> Vec<bool> {
        checks.iter().map(|check| balance.check(*check)).collect()
    }

    #[test]
    fn transfers_only_after_consecutive_ready_checks() {
        let mut balance = Balance::new();
        let checks = [DOWN, READY, READY, DOWN, READY, READY, READY];
        let expected = [false, false, false, false, false, false, true];
        assert_eq!(transfers(&mut balance, &checks), expected);
    }

    #[test]
    fn failed_transfers_back_off() {
        let mut balance = Balance::new();
        let attempts: Vec<usize> = (0..350).filter(|_| balance.check(READY)).collect();
        let gaps: Vec<usize> = attempts
            .array_windows()
            .map(|[one, next]| next - one)
            .collect();
        assert_eq!(gaps, [5, 9, 17, 33, 65, 65, 65, 65]);
    }

    #[test]
    fn a_deliberate_transfer_lasts_until_the_preferred_leader_was_down() {
        let mut balance = Balance::new();
        assert!(!balance.check(TRANSFERRED));
        assert!(
            transfers(&mut balance, &[READY; 100])
                .iter()
                .all(|due| !due)
        );
        assert!(!balance.check(DOWN));
        assert_eq!(transfers(&mut balance, &[READY; 3]), [false, false, true]);
    }

    #[test]
    fn a_deliberate_transfer_is_undone_eventually() {
        let mut balance = Balance::new();
        balance.check(TRANSFERRED);
        let skipped = (0..).take_while(|_| !balance.check(READY)).count();
        assert_eq!(skipped, DELIBERATE_TRANSFER_CHECKS as usize - 1);
    }

    #[test]
    fn nothing_is_transferred_while_the_preferred_node_leads() {
        let mut balance = Balance::new();
        assert!(
            transfers(&mut balance, &[PREFERRED; 50])
                .iter()
                .all(|due| !due)
        );
    }
}

//! Asks for prepaid grants, which the branch relays if their calls could not start on a block.
//!
//! A prepaid grant is the leader's own, so the branch has no part in its cap, and its steps may reach the leader by any node.
//! The branch lengthens the reply window by the round trip, as for any relayed ask, and the leader adds the validity to that.
//! So distance does not shorten the time in which calls can start.
//!
//! Where a block serves the calls, the ask gets an ordinary grant instead, and its sender asks singly for a while. A block also
//! serves the region's rare calls, and outlasts an election.

use super::BranchTask;
use crate::limits::RELAYED_GRANTS_MAX;
use std::collections::BTreeMap;
use weir_admission::{Admit, CallOutcome, GrantId, Kind, Policy, Release};
use weir_history::Source;

/// The relayed prepaid grants whose calls are not counted yet, with their asks and their numbers of calls.
#[derive(Default)]
pub(super) struct Uncounted(BTreeMap<GrantId, (Admit, u32)>);

impl Uncounted {
    /// Remembers a grant until its first step. The oldest makes room, since its steps have probably taken another way.
    pub(super) fn add(&mut self, grant: GrantId, ask: &Admit, calls: u32) {
        if self.0.len() >= RELAYED_GRANTS_MAX {
            self.0.pop_first();
        }
        self.0.insert(grant, (ask.clone(), calls));
    }
}

impl BranchTask {
    /// Makes an ask for several calls one for a single call, if such calls can start on the block.
    ///
    /// Until the policy is known, there is no block either. A policy that the branch has yet to learn does no harm, because the
    /// leader decides a relayed ask by its own.
    pub(super) fn restrict_to_block(&self, ask: &mut Admit) {
        if ask.calls > 0 && self.rules.policy().is_some_and(|it| has_block(it, ask)) {
            ask.calls = 0;
        }
    }

    /// Counts the calls that have started on a prepaid grant, once the leader has applied its first step.
    pub(super) fn count_prepaid(&mut self, release: &Release) {
        let Some((ask, granted)) = self.uncounted.0.remove(&release.grant) else {
            return;
        };
        let calls = match &release.prepaid {
            Some(step) => step.started,
            None if release.outcome == CallOutcome::NotSent => 0,
            None => granted,
        };
        if calls > 0 {
            self.count(&ask, Source::Leader, calls);
        }
    }
}

/// True if the policy lets calls like that of this ask start on a block. A dimension with a bucket limit has none.
fn has_block(policy: &Policy, ask: &Admit) -> bool {
    let is_charged = |dimension| {
        let amounts = [ask.cost.get(dimension), ask.cost_max.get(dimension)];
        amounts.into_iter().flatten().any(|units| units > 0)
    };
    let mut limits = policy.limits.iter();
    let needs_bucket = limits.any(|it| it.kind == Kind::Bucket && is_charged(&it.dimension));
    policy.lends_blocks() && !needs_bucket
}

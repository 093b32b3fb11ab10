//! Warns of the accounts from before feature level 5 that an answer or a change leaves out.
//!
//! Such an account is stored under a digest, so only their number in the whole target is known, and not whose they are.

use crate::admin::Admin;
use weir_admission::{ScopedLimit, TargetName};
use weir_text::plural::counted;

/// What passes over the accounts without names.
#[derive(Clone, Copy, Debug)]
pub(in crate::admin) enum Omission {
    Tenants,
    Members,
    /// A reset of all members, or the deletion of their tenant.
    Clearing,
    /// A new billing day, which the accounts of all members are to follow.
    BillingDay,
    Notices,
}

impl Omission {
    /// The warning for a target with `count` such accounts; `None` if it has none.
    pub(in crate::admin) fn warning(self, count: u64) -> Option<String> {
        let effect = match self {
            Omission::Tenants => {
                "their tenants may be missing here; the ledger has those that have spent, and `weir ctl quota` shows any by name"
            }
            Omission::Members => {
                "members of this tenant may be missing here; `weir ctl tenant` shows any with --for MEMBER"
            }
            Omission::Clearing => {
                "members of this tenant may have kept their use; reset each with `weir ctl tenant` and --for MEMBER --reset, or \
                 those of all tenants with `weir ctl reset`"
            }
            Omission::BillingDay => {
                "members of this tenant may keep their former billing day until their next charge"
            }
            Omission::Notices => "they give no notices yet",
        };
        (count > 0).then(|| {
            format!(
                "the target has {} from before feature level 5 without a name, so {effect}; an account gets its name at its \
                 next ask, or when a change names its tenant or member",
                counted(count, "account")
            )
        })
    }

    /// True if accounts in this limit can be among those that are left out.
    fn concerns(self, limit: &ScopedLimit) -> bool {
        match self {
            Omission::Tenants | Omission::Notices => limit.each.is_some(),
            Omission::Members | Omission::Clearing => limit.member_label().is_some(),
            Omission::BillingDay => limit.member_label().is_some() && limit.follows_billing_day,
        }
    }
}

impl Admin {
    /// The warning about an `omission`, by this node's replica of the target; empty if nothing can be left out.
    pub(super) fn left_out(&self, target: &TargetName, omission: Omission) -> Vec<String> {
        Vec::from_iter(self.peek_shard(target, |state, _| {
            let mut limits = state.policy(target)?.scoped_limits.iter();
            let warning = omission.warning(state.unnamed_accounts(target));
            warning.filter(|_| limits.any(|it| omission.concerns(it)))
        }))
    }
}

//! Which limit of a new policy continues with the counters of an old one. It then needs no copy of their use, and running calls
//! correct their charges in it.

use crate::accounts::records::{Shape, Tracked};
use crate::lean::IntoTree as _;
use crate::policy::Inheritance;
use crate::types::time::Time;
use crate::{LimitName, Policy, ScopedKind};
use std::borrow::Borrow;
use std::collections::BTreeMap;

/// During a policy change, the old limits that no new one continues yet. The time is `None` for a limit of the outgoing
/// policy. For one that an earlier change removed, it is when its use expires.
pub(super) type Unclaimed = Vec<(Option<Time>, Tracked)>;

/// The reasons for which a limit of a new policy may take over the use of an old limit of the same scope, strongest
/// first.
#[derive(Clone, Copy)]
enum Claim {
    /// The new limit has the same name as the old one, and counts the same dimension in the same way. The cap may
    /// differ.
    Unchanged,
    /// The new limit is an enforced quota that counts in the same way. A copy keeps the reservations of running calls, which
    /// does less harm to a limit that only warns.
    Enforced,
    /// The new limit counts the same dimension in the same way as the old one, whatever its name and its cap.
    Renamed,
    /// The old and the new limit are both sliding limits or buckets for all tenants, in the same dimension. The old
    /// one's meter is kept, and converts its use to the new kind or period.
    Converted,
}

/// For each of a new policy's `scoped_limits`, removes from `old` and returns the limit that it continues, if any. `scopes`
/// has the id of each new limit's scope. A limit with an inheritance continues only a predecessor, or a limit that an
/// earlier change has removed.
pub(super) fn claim_all<T: Borrow<Tracked>>(
    old: &mut Vec<(Option<Time>, T)>,
    (former, policy): (&Policy, &Policy),
    scopes: &[u64],
    inheritances: &[Option<Inheritance>],
) -> Vec<Option<(Option<Time>, T)>> {
    let ids = Vec::from_iter(
        old.iter()
            .map(|(_, it)| it.borrow().id)
            .take(former.scoped_limits.len()),
    );
    let names = former.scoped_limits.iter().map(|limit| &limit.name);
    let named: BTreeMap<&LimitName, &u64> = names.zip(&ids).into_tree();
    let mut continued = Vec::from_iter(scopes.iter().map(|_| None));
    // Match all limits by the strongest reason first, so that a weaker match cannot take another limit's use away.
    for claim in [
        Claim::Unchanged,
        Claim::Enforced,
        Claim::Renamed,
        Claim::Converted,
    ] {
        let limits = policy.scoped_limits.iter().zip(scopes).zip(inheritances);
        for (((limit, scope), inheritance), found) in limits.zip(&mut continued) {
            let shape = Shape::of(limit);
            let continues = |old: &Tracked| match claim {
                Claim::Unchanged => {
                    named.get(&limit.name) == Some(&&old.id) && old.shape.counts_like(&shape)
                }
                Claim::Enforced => {
                    inheritance.is_some() && limit.enforce && old.shape.counts_like(&shape)
                }
                Claim::Renamed => old.shape.counts_like(&shape),
                Claim::Converted => {
                    limit.is_metered()
                        && old.meter.is_some()
                        && old.shape.dimension == shape.dimension
                }
            };
            // The use of slots is that of the calls that run, whatever is inherited.
            let inheritance = inheritance
                .as_ref()
                .filter(|_| limit.kind != ScopedKind::Slots);
            let may_continue = |retired: bool, id: u64| {
                inheritance.is_none_or(|it| {
                    let mut predecessors = it.predecessors.iter();
                    it.takes_use && (retired || predecessors.any(|at| ids.get(*at) == Some(&id)))
                })
            };
            if found.is_none() {
                let index = old.iter().position(|(retired, old)| {
                    let old: &Tracked = old.borrow();
                    old.scope == *scope && continues(old) && may_continue(retired.is_some(), old.id)
                });
                *found = index.map(|index| old.remove(index));
            }
        }
    }
    continued
}

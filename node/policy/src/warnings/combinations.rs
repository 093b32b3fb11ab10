//! Prepaid grants and blocks that a file asks for, and that its other keys rule out. Both are on by default, so only a file that
//! writes them out draws a warning. The section "Features together" of `docs/reference/policy.md` has the same as a table.

use super::that_hold;
use weir_proto::convert;
use weir_proto::v1 as wire;

/// A sentence for each sort of call that does not get the feature. `limits` are those with a cap of their own.
pub(super) fn of(policy: &wire::Policy, limits: &[wire::ScopedLimit]) -> Vec<String> {
    let has = |kind: wire::ScopedKind| limits.iter().any(|it| it.kind() == kind);
    let asks_to_prepay = policy.prepaid == Some(true);
    let has_lower = !policy.strict_priorities.is_empty() && policy.priorities.len() > 1;
    let asks_to_lend = policy.blocks() == wire::Blocks::On;
    let lends_none =
        asks_to_lend && convert::policy::read(policy).is_ok_and(|it| !it.lends_blocks());
    that_hold([
        (
            asks_to_prepay && has(wire::ScopedKind::Slots),
            "prepaid = true has no effect on calls that need a slot, since a slot belongs to one call",
        ),
        (
            asks_to_prepay && !policy.upstreams.is_empty(),
            "prepaid = true has no effect on calls that list upstreams, since one is chosen for each call",
        ),
        (
            asks_to_prepay && has_lower,
            "prepaid = true has no effect on calls below a strict priority, since they could overtake it",
        ),
        (
            lends_none,
            "blocks = \"on\" has no effect beside scoped limits, strict priorities, queue_max, prices, a provider or a limit's \
             own estimate, which only the leader can decide; remove it",
        ),
        (
            asks_to_lend && !lends_none && has(wire::ScopedKind::Bucket),
            "blocks = \"on\" has no effect on calls that a bucket counts",
        ),
    ])
}

//! Whose calls have failed, and for whom those failures count.
//!
//! A request can cause its own error. So the failures of one tenant count fully only for that tenant. The holder of a gateway's key
//! may be able to invent tenants, so in the same way the failures of one key count fully only for the calls with that key.

use crate::collections::hash::keyed;
use crate::encoding::codec::canonical_newtype;
use crate::limits::{FAILURES_OF_OTHERS_MAX, FAILURES_UNTIL_DOWN};
use crate::{LabelName, Labels};

/// The bits of a [`Party`] that stand for its tenant. The others stand for its key.
const TENANT_BITS: u128 = u64::MAX as u128;

/// A call's tenant and its [key](LabelName::GATEWAY_KEY), as half a digest of each. A call without a key has its tenant's whole digest,
/// as if each tenant had a key of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Party(u128);

canonical_newtype!(Party);

impl Party {
    /// The party of a call with these labels, whose tenant has the digest `tenant`.
    #[inline]
    pub(crate) fn of(tenant: u128, labels: &Labels) -> Party {
        // The digest of a key needs no secret, since a caller that can set the label can simply copy another's.
        let named = labels.named(LabelName::GATEWAY_KEY);
        let key = named.map_or(tenant, |it| keyed(0, b'k', [it.as_str().as_bytes()]));
        Party((key & !TENANT_BITS) | (tenant & TENANT_BITS))
    }

    /// Another tenant with the same key, which has made no call.
    pub(super) fn sibling(self) -> Party {
        Party(self.0 ^ TENANT_BITS)
    }

    pub(super) fn has_tenant_of(self, other: Party) -> bool {
        (self.0 ^ other.0) & TENANT_BITS == 0
    }

    pub(super) fn has_key_of(self, other: Party) -> bool {
        (self.0 ^ other.0) & !TENANT_BITS == 0
    }
}

/// True if some failures mark an account down for the party `asking`, or with `None` for one that has nothing to do with them.
/// `failed` has the party of each failure, or `None` if no caller can have caused it.
pub(super) fn mark_down(
    failed: impl Iterator<Item = Option<Party>>,
    asking: Option<Party>,
) -> bool {
    let mut counted = [None; FAILURES_UNTIL_DOWN as usize];
    let mut count: usize = 0;
    for failure in failed {
        let has_room = |is_like: fn(Party, Party) -> bool| {
            failure.is_none_or(|party| {
                let alike = counted.iter().flatten().filter(|it| is_like(**it, party));
                asking.is_some_and(|it| is_like(it, party) || it.has_tenant_of(party))
                    || alike.count() < FAILURES_OF_OTHERS_MAX as usize
            })
        };
        if has_room(Party::has_tenant_of)
            && has_room(Party::has_key_of)
            && let Some(place) = counted.get_mut(count)
        {
            *place = failure;
            count = count.saturating_add(1);
        }
    }
    count == counted.len()
}

//! Conversion of grant ids.

use super::fields::Fields;
use crate::call::Grant;
use crate::v1;
use weir_admission::limits::BATCH_OPERATIONS_MAX;
use weir_admission::{GrantId, ShardId, TargetName, shard_of};

impl From<v1::Grant> for Grant {
    fn from(
        v1::Grant {
            shard,
            index,
            offset,
        }: v1::Grant,
    ) -> Grant {
        Grant::new(ShardId(shard), GrantId { index, offset })
    }
}

/// Reads the grant in a request for `target`.
pub(super) fn read(
    fields: &mut Fields<'_>,
    grant: Option<Grant>,
    target: Option<&TargetName>,
    shards: u32,
) -> Option<GrantId> {
    let Some(Grant {
        shard: ShardId(shard),
        id: GrantId { index, offset },
    }) = grant
    else {
        fields.refuse("grant", "must be set");
        return None;
    };
    if index == 0 {
        fields.refuse("grant.index", "must be at least 1");
    }
    if usize::try_from(offset).is_ok_and(|offset| offset >= BATCH_OPERATIONS_MAX) {
        fields.refuse(
            "grant.offset",
            &format!("must be below {BATCH_OPERATIONS_MAX}"),
        );
    }
    if let Some(ShardId(right)) = target.map(|target| shard_of(target, shards))
        && shard != right
    {
        fields.refuse(
            "grant.shard",
            &format!("must be the shard of the target, {right}"),
        );
    }
    Some(GrantId { index, offset })
}

/// Converts a grant id for its caller.
pub(super) fn write(grant: GrantId, ShardId(shard): ShardId) -> v1::Grant {
    v1::Grant {
        shard,
        index: grant.index,
        offset: grant.offset,
    }
}

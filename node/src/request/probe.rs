//! The liveness probe, by which a worker tells a slow shard from a lost one. It is answered from memory.

use crate::access::Caller;
use crate::operation::normalize::normalize;
use crate::shards::Shards;
use std::time::Duration;
use weir_proto::convert::target::read_name;
use weir_proto::error::WireError;
use weir_proto::v1::LivenessRequest;

/// The time since this node's latest evidence that the shard of a target has a working quorum; `None` if it has had none.
/// The answer is the same whether or not the target exists.
///
/// # Errors
/// `FORBIDDEN` if the caller may not use the target, and `MALFORMED` if that is no valid name.
pub(crate) fn quorum_age(
    shards: &Shards,
    caller: &Caller,
    mut request: LivenessRequest,
) -> Result<Option<Duration>, WireError> {
    caller.confine(&mut request)?;
    if normalize(shards, &mut request).is_err() {
        // The node has not heard from a leader since it started, so it cannot tell the spelling that decides the shard.
        return Ok(None);
    }
    let shard = shards.shard_of(&read_name(&request.target)?);
    Ok(shards.live_at(shard).map(|at| at.elapsed()))
}

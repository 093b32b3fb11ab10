//! Bounds of the operators' HTTP API.

use super::{
    ANSWER_BYTES_MAX, CALL_DURATION_MAX, FORWARD_LEADER_WAIT_MAX, LARGE_RESPONSE_BYTES_MAX,
    POLICY_MESSAGE_BYTES_MAX,
};
use std::time::Duration;
use weir_raft::limits::{PEER_STREAMS, SHARDS_MAX};

/// Bytes of a body with a policy, a policy file or the rows of a ledger. JSON repeats the names of fields, so it gets twice
/// as much as gRPC.
pub const POLICY_BODY_BYTES_MAX: usize = 2 * POLICY_MESSAGE_BYTES_MAX;
/// Bytes that are reserved for an answer with one target or one page while it is fetched: twice a full page. So 32 are fetched at
/// once, and a distant leader does not keep the others waiting.
pub const PAGE_ANSWER_BYTES: usize = 2 * weir_proto::limits::PAGE_BYTES_MAX;
/// Bytes of a message that are translated on the runtime's own thread, in well under a millisecond.
pub const TRANSLATE_INLINE_BYTES_MAX: usize = 16 * 1024;
/// Operators' calls that a node has sent to others and that are not answered yet. More are refused as overload. Applications
/// read quotas this way, and so get 2,500 a second from a leader that is 100 ms away. Each call takes two streams, on the
/// connection that also carries a branch's link for each shard and its workers' releases, and must leave room for those.
pub const OPERATOR_FORWARDS_MAX: usize = 256;
/// Bytes of an operator's call that is sent to another node: a policy, and what goes with it.
pub const OPERATOR_MESSAGE_BYTES_MAX: usize = POLICY_MESSAGE_BYTES_MAX + 4096;
/// How long a forwarded operator's call waits for a sign of life from the other node: a new connection around the
/// world.
pub const OPERATOR_PROBE_WITHIN: Duration = Duration::from_millis(1500);
/// Names that a list of tenants reads before its shard goes on deciding calls: a full page, in well under a millisecond.
pub const TENANT_NAMES_PER_STEP: usize = 1024;
/// Tenants whose balances it reads in one such step. With the most limits, that takes a few milliseconds.
pub const TENANTS_PER_STEP: usize = 64;
/// Nodes that are asked for their history at once. Each answer may have megabytes.
pub const HISTORY_NODES_AT_ONCE: usize = 8;
/// Targets in a policy file that is applied over HTTP. The caller hears nothing until the last is applied.
pub const APPLY_TARGETS_MAX: usize = 1000;
/// Dots and opening brackets in a policy file that is applied over HTTP, each of which can open a table. The parser
/// takes nearly 2 kB for a table, so a body full of them would take gigabytes. This is enough for 30 limits in each of
/// the most targets.
pub const APPLY_OPENINGS_MAX: usize = 100_000;
/// Requests that a node has in flight for one policy file. They may be forwarded, and must leave room for other calls.
pub const APPLY_AT_ONCE: usize = 16;
/// Bytes of the policies in one batch of puts, which its leader checks without a pause. A larger policy is put singly.
pub const APPLY_BATCH_BYTES_MAX: usize = 256 * 1024;
/// Targets from which on a file is compared with a list of all targets. Fewer are read singly in a round trip or two.
pub const APPLY_LISTS_FROM: usize = 32;
/// Targets that are listed at most for each one that is wanted. With more, it is cheaper to read the wanted ones singly.
pub const APPLY_LISTED_PER_TARGET: usize = 4;
/// Bytes that are reserved for the answer to a policy file, for each byte of the file. The answer lists every key of a new
/// target, also those that the file leaves out.
pub const APPLY_ANSWER_PER_BYTE: usize = 32;
/// Policy files that a node parses at once, since each may take 500 MiB. Further ones wait.
pub const APPLY_PARSES_AT_ONCE: usize = 2;
/// Mistakes of a policy file that an answer lists: more than anyone mends in one go.
pub const APPLY_MISTAKES_MAX: usize = 100;

const _: () = assert!(2 * OPERATOR_FORWARDS_MAX + 2 * SHARDS_MAX as usize <= PEER_STREAMS as usize);
const _: () = assert!(2 * APPLY_BATCH_BYTES_MAX <= POLICY_MESSAGE_BYTES_MAX);
const _: () = assert!(PAGE_ANSWER_BYTES <= ANSWER_BYTES_MAX);
const _: () = assert!(LARGE_RESPONSE_BYTES_MAX / PAGE_ANSWER_BYTES == 32);
const _: () = assert!(
    FORWARD_LEADER_WAIT_MAX.as_millis() + OPERATOR_PROBE_WITHIN.as_millis()
        < CALL_DURATION_MAX.as_millis()
);

//! The path of a worker's request, from a frontend that has decoded it to the answer that the frontend encodes.
//!
//! A node speaks several protocols, and all of them must give the same answers under the same access rules. So the work is
//! done once, by the [`Handler`], on the plain types of [`weir_proto::call`]. Nothing in this folder knows a transport.
//!
//! # The steps
//!
//! A frontend first has the handler [authenticate](Handler::authenticate) its caller. Then each request takes these steps,
//! of which `path.rs` holds the first four:
//!
//! 1. **Authorize.** The caller must be allowed the request's target, tenant and priority. This comes first, so that a refusal does
//!    not tell what exists.
//! 2. **Normalize.** Each name gets the Unicode spelling in which it is stored (`operation/normalize/`), and a missing priority gets
//!    its default (`operation/priority.rs`).
//! 3. **Check.** Every field is validated, which gives an operation that the rules accept as input. This follows step 2
//!    because a target's shard, which a grant must match, depends on the bytes of its name.
//! 4. **Route.** The operation goes to this node's branch if the caller is in the region that the branch serves, or if the
//!    branch gave the grant. Otherwise it goes to its shard. If another node leads that, the frontend's [`Routing`]
//!    decides: the caller is redirected, or the request is forwarded (`forward.rs`). An overloaded node refuses an ask or
//!    a report instead, and any node what exceeds a confined principal's share (`shed.rs`).
//! 5. **Submit.** The response in a release or a report is parsed, and the call is priced (`responses.rs`). What a
//!    confined principal says of the provider is compared with what others say (`claims/`). The shard's
//!    [batcher](crate::shards::batch) then puts the operation into a log entry, and returns it with its outcome once the entry
//!    is committed and applied.
//! 6. **Conclude.** The outcome is counted, a deferred call is registered for a [wake](crate::wakes), and the outcome
//!    becomes an answer (`conclude.rs`).
//!
//! # The ways in
//!
//! | file | for | particular to it |
//! |---|---|---|
//! | `handler.rs` | one request at a time | it is the public interface |
//! | `pipeline.rs` | a stream of requests | requests that arrive together share a submission, and callers can be woken |
//! | `peers.rs` | what branches and forwarding nodes send | the operations are already checked, and are passed on once at most |
//! | `probe.rs` | the liveness probe | it ends after step 3, with an answer from memory |
//!
//! # Invariants
//!
//! - An error tells whether the request may have had an effect. Only `OUTCOME_UNKNOWN` and `INTERNAL` leave that open, and
//!   a node repeats a worker's request by itself only after one of the others. The exception is a report of several
//!   calls through a branch, of which some may have been charged. Repeating it charges none twice.
//! - A decision is counted where it is made, on the leader, and a refusal where the caller is answered. A request that
//!   crosses two nodes is therefore counted once.
//! - Normalizing is idempotent. A node without a replica cannot look into a policy, so the leader applies the same step to
//!   what such a node sends.

mod claims;
mod conclude;
mod forward;
mod handler;
mod path;
mod peers;
mod pipeline;
mod probe;
mod responses;
mod shed;
mod submission;
mod vet;

pub use self::handler::{Context, Handler, Routing};

pub(crate) use self::peers::BranchReply;
pub(crate) use self::pipeline::{AnswerSink, Pipeline};
pub(crate) use self::probe::quorum_age;
pub(crate) use self::shed::AskNames;

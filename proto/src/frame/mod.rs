//! Writes and reads the frames of a session without building their generated messages.
//!
//! A session is one gRPC stream between a client and a node. Each of its messages is a frame with many operations or many
//! answers, matched by their sequence numbers. Nearly all of them are asks and grants. The generated messages own their
//! texts and maps, and prost measures each again for every message around it, which costs more than to decide an ask. So
//! the stream carries [`Encoded`] bytes, and frames, asks and grants are handled here, in one pass:
//!
//! 1. A client encodes each [`Operation`], and appends it to a [`ClientFrame`].
//! 2. A node's [`RequestReader`] reads the frame. An ask that is valid and allowed comes out as the type of the rules,
//!    straight from the bytes. Everything else comes out unchecked.
//! 3. The node appends the outcomes to [`Answers`], and sends them with [`server_frame`].
//! 4. The client reads that [`Response`]. It builds the map of what was [`Charged`] only if somebody looks at it.
//!
//! This is a faster way to the same result, and no second protocol. The bytes are ordinary Protocol Buffers, with the
//! field numbers of `session.proto` and `admission.proto`, so either side may be a generated client or server. All other
//! operations are left to prost, and so is whatever is unusual about those three, such as a field that is not known here.
//! A reader of this module therefore never finds bytes invalid; it only gives up. A new field that it is not taught is
//! slower, but still read correctly.
//!
//! The tests `frame` and `frame_reading` compare the results with those of prost, and for what a node reads, so does the
//! fuzzer.

mod answers;
mod ask;
mod operations;
mod reader;
mod request;
mod response;
mod writer;

pub use self::answers::{Answers, server_frame};
pub use self::operations::{AskNumbers, CallTerms, ClientFrame, Operation, SessionMessage};
pub use self::request::{Request, RequestReader};
pub use self::response::{Admitted, Answer, AskAnswer, Charged, Decision, Response};
pub use crate::call::{Numbered, Requested};
pub use crate::codec::{Encoded, unparsable};

/// `SessionService` with [`Encoded`] messages.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    reason = "generated"
)]
pub mod service {
    tonic::include_proto!("weir.v1.SessionService");
}

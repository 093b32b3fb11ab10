//! Writes and reads the frames of a session without building their generated messages.
//!
//! Those own their texts and maps, and prost measures each again for every message around it. That costs more than to
//! decide an ask. So frames, asks and grants are handled here, in one pass. Everything else is left to prost, and so is
//! whatever is unusual about those three, such as a field that is not known here. Field numbers are those of
//! `session.proto` and `admission.proto`; the tests `frame` and `frame_reading` compare with prost, and for what a node
//! reads, so does the fuzzer.

mod answers;
mod operations;
mod reader;
mod request;
mod response;
mod writer;

pub use self::answers::{Answers, server_frame};
pub use self::operations::{AskNumbers, ClientFrame, Operation};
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

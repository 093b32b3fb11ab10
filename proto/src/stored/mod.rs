//! Encodings that outlive a process: log entries, snapshots, and messages between nodes.
//!
//! Every stored value starts with its format number. A released format never changes: the tests of every later
//! version read its fixtures. A new format is written only when every voter can read it.

mod amounts_v1;
mod batch;
mod batch_v1;
mod batch_v2;
mod batch_v3;
mod codec;
mod error;
mod fault;
mod names;
mod policy_v1;
mod reader;
mod writer;

pub use batch::{BATCH_FORMAT, decode_batch, encode_batch};
pub use codec::{Kind, decode_versioned, encode_versioned, format_of};
pub use error::StoredError;

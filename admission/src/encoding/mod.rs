//! How a state becomes bytes, and back.
//!
//! The same bytes serve as a snapshot and as the proof that replicas agree, so the encoding is *canonical*: equal
//! states give equal bytes, and decoding accepts nothing that encoding would not have written. A general serializer
//! promises neither, and could change its output with an update.
//!
//! [`codec`] has the reader, the writer and the macros with which each type lists its stored fields, next to its
//! definition. `values.rs` encodes integers, collections and names. What can be rebuilt, such as the trees of the
//! queue, is not stored. The format is that of the state's [`Rules`](crate::Rules), and a later version only adds
//! fields at the ends of structures, so a node writes the old format until the whole shard has been upgraded.
//!
//! A large state takes too long to encode between two decisions. A [`checkpoint`] produces the same bytes in small
//! steps, while the state keeps changing.

pub(crate) mod checkpoint;
pub(crate) mod codec;
mod values;

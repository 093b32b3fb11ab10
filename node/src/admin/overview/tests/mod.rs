//! Tests of the summaries. `rows` applies operations directly to the real rules, and `cache` starts a node that leads a
//! shard.

mod cache;
mod rows;

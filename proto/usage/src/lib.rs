//! Reads the use in a provider's response, says what it counts for, and prices it.
//!
//! A node does that for a single call. The responses of prepaid calls do not reach it, so it gives the client the [`Tables`]
//! of the call's profile and its prices with the grant, and the client runs this same code. Both therefore come to the same
//! numbers, except where a profile reads an error otherwise than its status suggests: the client knows only the status.
//!
//! [`Tables::end`] finds the [`Usage`] in a [`Reply`], and makes an [`Ended`] call of it, which knows what the provider's
//! limits count. [`bill`] says what a policy counts of that call, and prices each [`Kind`] of its use.
//!
//! ```
//! use weir_usage::Tables;
//!
//! let tables = Tables::from_json(r#"{"usage": [{"input": "in", "output": "out"}], "dimension": {}}"#).unwrap();
//! assert_eq!(tables.read(r#"{"in": 30, "out": 12}"#).unwrap().total(), 42);
//! ```

mod bill;
mod ended;
pub mod json;
mod kind;
pub mod limits;
mod list;
mod model;
mod read;
mod reply;
mod tables;
mod tier;
mod usage;
mod word;

pub use bill::{Billed, Pricing, bill};
pub use ended::Ended;
pub use kind::Kind;
pub use limits::USAGE_BYTES_MAX;
pub use list::List;
pub use model::{always_searches, is_named_after, is_same_model};
pub use read::{COUNT_HEADER_PART, Field, UsageFormat};
pub use reply::{Ending, Reply};
pub use tables::{Counting, FurtherTables, Tables, Weights};
pub use tier::Tier;
pub use usage::Usage;

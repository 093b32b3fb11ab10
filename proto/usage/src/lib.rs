//! Reads the tokens in a provider's response, and says what they count for.
//!
//! A node does that for a single call. The responses of prepaid calls do not reach it, so it gives the client the [`Tables`]
//! of the call's profile with the grant, and the client runs this same code. Both therefore come to the same numbers,
//! except where a profile reads an error otherwise than its status suggests: the client knows only the status.
//!
//! [`Tables::read`] finds the [`Usage`] in a usage object, through [`json`]. With the verdict, that makes an [`Ended`] call,
//! which knows what a policy counts of it and what the provider does.
//!
//! ```
//! use weir_usage::Tables;
//!
//! let tables = Tables::from_json(r#"{"usage": [{"input": "in", "output": "out"}], "dimension": {}}"#).unwrap();
//! assert_eq!(tables.read(r#"{"in": 30, "out": 12}"#).unwrap().total(), 42);
//! ```

mod ended;
pub mod json;
mod list;
mod tables;
mod usage;

pub use ended::Ended;
pub use list::List;
pub use tables::{Counting, Field, Tables, UsageFormat, Weights};
pub use usage::{USAGE_BYTES_MAX, Usage};

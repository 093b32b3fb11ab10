//! Profiles of providers, and the parser of their responses.
//!
//! A [`Profile`] says where a provider reports its limits, what its errors mean and how it counts. All of that is data,
//! in the files of `profiles/` and those of the operator. [`Profile::parse`] applies it to a response, and gives the
//! numbers that go into the log. `docs/reference/providers.md` describes the files.
//!
//! ```
//! use std::collections::BTreeMap;
//! use weir_admission::Verdict;
//! use weir_provider::{Profiles, Raw};
//!
//! let headers = BTreeMap::from([("Retry-After".to_owned(), "2".to_owned())]);
//! let raw = Raw { status: 429, headers: &headers, ..Raw::default() };
//! let parsed = Profiles::built_in().for_label(Some("api.openai.com")).parse(&raw);
//! assert_eq!((parsed.response.verdict, parsed.response.wait), (Verdict::Throttled, 2_000_000));
//! ```

mod complaint;
pub mod limits;
mod parse;
mod profile;
mod times;

pub use complaint::Complaint;
pub use parse::{Parsed, Raw};
pub use profile::{Profile, ProfileError, Profiles};
pub use weir_usage::Usage;

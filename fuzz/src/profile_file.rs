//! An operator's profile of a provider.
//!
//! Reading never panics, and an error names the file and no line that it lacks. An accepted profile parses responses with
//! the properties of [`crate::response`].

use crate::response;
use std::path::Path;
use weir_provider::Profiles;

const CASES: &str = include_str!("../../node/provider/tests/it/responses.txt");

/// Runs an input.
///
/// # Panics
/// A property of this module is violated.
pub fn run(bytes: &[u8]) {
    let path = Path::new("own.toml");
    match Profiles::with_files(&[(path.to_owned(), bytes.to_vec())]) {
        Ok(profiles) => {
            response::cases(CASES).for_each(|it| response::check(&profiles, Some("own"), it));
        }
        Err(error) => {
            let lines = 1 + bytes.iter().filter(|byte| **byte == b'\n').count();
            assert!(error.path == path && !error.problem.is_empty(), "{error}");
            assert!(
                error.line.is_none_or(|it| (1..=lines).contains(&it)),
                "{error}"
            );
        }
    }
}

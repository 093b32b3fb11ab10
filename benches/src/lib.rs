//! Measures the rules and whole clusters; the results are in `RESULTS.md`.

pub mod fleet;

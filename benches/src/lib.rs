//! Measures the rules and whole clusters; the results are in `docs/performance.md`.

pub mod fleet;

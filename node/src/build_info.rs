//! What tells one build of the program from another.

/// The number of the release. Builds between two releases share it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The first twelve digits of the commit, or what `WEIR_BUILD_COMMIT` named at build time, or `unknown`. Changes that were
/// not committed do not show.
pub const COMMIT: &str = env!("WEIR_COMMIT");
/// The release and the commit, as `--version` prints them.
pub const FULL_VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("WEIR_COMMIT"), ")");

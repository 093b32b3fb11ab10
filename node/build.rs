//! Tells the program which commit it is built from; see `src/build_info.rs`.
#![expect(clippy::disallowed_methods, reason = "a build is no node")]

#[path = "build/commit.rs"]
mod commit;

use std::path::PathBuf;

/// Names the commit where the source does not.
const VARIABLE: &str = "WEIR_BUILD_COMMIT";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-env-changed={VARIABLE}");
    let package = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?);
    let root = package.ancestors().nth(2);
    let root = root.ok_or("the package is in no workspace")?;
    let given = std::env::var_os(VARIABLE).unwrap_or_default();
    let archived = include_str!("build/commit.txt");
    let found = commit::find(&given.to_string_lossy(), archived, root)
        .map_err(|rule| format!("{VARIABLE} {rule}"))?;
    for path in &found.watched {
        println!("cargo:rerun-if-changed={}", path.display());
    }
    let commit = found.commit.unwrap_or_else(|| {
        println!("cargo:warning=the source does not name its commit; set {VARIABLE} to it");
        "unknown".to_owned()
    });
    println!("cargo:rustc-env=WEIR_COMMIT={commit}");
    Ok(())
}

//! Takes the rules and the codec of batches out of the last release in git's history, and joins them into one crate.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The released source that a replica needs to read a log entry and apply it.
const SOURCES: [&str; 5] = [
    "admission/src",
    "proto/src/limits.rs",
    "proto/src/name.rs",
    "proto/src/name_cache.rs",
    "proto/src/stored",
];

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new(&env::var("CARGO_MANIFEST_DIR")?).join("../..");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    println!("cargo::rustc-check-cfg=cfg(has_release)");
    println!("cargo::rerun-if-changed=../../.ci/releases");
    match unpack(&root, &out) {
        Ok(()) => println!("cargo::rustc-cfg=has_release"),
        // A copy without the history still builds, and only the comparison fails.
        Err(error) => {
            println!("cargo::rustc-env=RELEASE_ERROR={error}");
            // Cargo runs this again for as long as a file that it watches is missing.
            println!("cargo::rerun-if-changed={}", out.join("never").display());
        }
    }
    Ok(())
}

fn unpack(root: &Path, out: &Path) -> Result<(), Box<dyn Error>> {
    let releases = fs::read_to_string(root.join(".ci/releases"))?;
    let commits = releases.lines().filter(|line| !line.starts_with('#'));
    let mut commits = commits.filter_map(|line| line.split_whitespace().next());
    let commit = commits.next_back().ok_or("no release is listed")?;
    let list = [&["ls-tree", "-r", "--name-only", commit], &SOURCES[..]].concat();
    for path in git(root, &list)?.lines() {
        let source = git(root, &["show", &format!("{commit}:./{path}")])?;
        let file = out.join(path);
        fs::create_dir_all(file.parent().unwrap_or(out))?;
        fs::write(file, adapted(path, &source))?;
    }
    let codec = "pub mod stored; mod limits; mod name; mod name_cache;";
    Ok(fs::write(out.join("proto/src/lib.rs"), codec)?)
}

/// A file as a part of the joined crate, whose root is that of the rules and whose module `proto` is the codec.
fn adapted(path: &str, source: &str) -> String {
    if path == "admission/src/lib.rs" {
        // An included file cannot have the inner comments and attributes that come before the first module.
        let items = source.lines().skip_while(|it| !it.starts_with("mod "));
        items.flat_map(|line| [line, "\n"]).collect()
    } else if path.starts_with("proto/") {
        let source = source.replace("crate::", "crate::proto::");
        source.replace("weir_admission::", "crate::")
    } else {
        source.to_owned()
    }
}

fn git(root: &Path, arguments: &[&str]) -> Result<String, Box<dyn Error>> {
    let output = Command::new("git")
        .current_dir(root)
        .args(arguments)
        .output()?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(message.lines().next().unwrap_or("git has failed").into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

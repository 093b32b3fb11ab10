//! Lists the files in `assets/` for `src/lib.rs`, so that they become part of the program.
#![expect(clippy::disallowed_methods, reason = "a build reads real files")]

use std::error::Error;
use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hasher as _};
use std::path::{Path, PathBuf};

const ASSETS: &str = "assets";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={ASSETS}");
    let mut files = Vec::new();
    collect(Path::new(ASSETS), "", &mut files)?;
    files.sort();
    let mut table = String::from("&[\n");
    for name in files {
        let media_type = media_type(&name).ok_or(format!("{ASSETS}{name} has an unknown type"))?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&std::fs::read(format!("{ASSETS}{name}"))?);
        let (tag, source) = (
            format!("\"{:016x}\"", hasher.finish()),
            format!("/{ASSETS}{name}"),
        );
        writeln!(
            table,
            "File {{ name: {name:?}, media_type: {media_type:?}, tag: {tag:?}, \
             bytes: include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), {source:?})) }},"
        )?;
    }
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    Ok(std::fs::write(out.join("files.rs"), table + "]")?)
}

/// Adds the names below a directory, without the hidden files and backups that editors leave.
fn collect(directory: &Path, prefix: &str, files: &mut Vec<String>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let own = entry.file_name().to_string_lossy().into_owned();
        let name = format!("{prefix}/{own}");
        if entry.file_type()?.is_dir() {
            collect(&entry.path(), &name, files)?;
        } else if !own.starts_with(['.', '#']) && !own.ends_with('~') {
            files.push(name);
        }
    }
    Ok(())
}

fn media_type(name: &str) -> Option<&'static str> {
    match name.rsplit_once('.')?.1 {
        "html" => Some("text/html; charset=utf-8"),
        "css" => Some("text/css; charset=utf-8"),
        "js" => Some("text/javascript; charset=utf-8"),
        "svg" => Some("image/svg+xml"),
        _ => None,
    }
}

//! Reads the operator's folder of profiles.
#![expect(
    clippy::disallowed_methods,
    reason = "profiles are configuration, which is read before a node has a host"
)]

use super::error::ProfileError;
use crate::limits::{PROFILE_BYTES_MAX, PROFILES_MAX};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The profiles of a folder with their bytes, by name. Of a file that is too long, enough to tell.
pub(super) fn read(dir: &Path) -> Result<Vec<(PathBuf, Vec<u8>)>, ProfileError> {
    let unreadable = |error: io::Error| {
        let problem = format!("cannot read the folder: {error}; name one with NAME.toml files");
        ProfileError::new(dir, problem)
    };
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        if !is_litter(&entry.file_name().to_string_lossy()) {
            paths.push(entry.path());
        }
        if paths.len() > PROFILES_MAX {
            let problem = format!("the folder has too many files; keep at most {PROFILES_MAX}");
            return Err(ProfileError::new(dir, problem));
        }
    }
    paths.sort();
    let read = |path: PathBuf| match bytes_of(&path) {
        Ok(bytes) => Ok((path, bytes)),
        Err(error) => Err(ProfileError::new(&path, format!("cannot read it: {error}"))),
    };
    paths.into_iter().map(read).collect()
}

fn bytes_of(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe would wait for ever.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a file; move it out of the folder"));
    }
    let mut bytes = Vec::new();
    let most = PROFILE_BYTES_MAX as u64 + 1;
    File::open(path)?.take(most).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// True for notes, and for what editors, package managers, file browsers and Kubernetes leave in a folder.
fn is_litter(name: &str) -> bool {
    const STARTS: [&str; 3] = [".", "#", "~"];
    const ENDS: [&str; 14] = [
        "~",
        ".bak",
        ".old",
        ".orig",
        ".rej",
        ".swp",
        ".tmp",
        ".md",
        ".rpmnew",
        ".rpmsave",
        "thumbs.db",
        "desktop.ini",
        "lost+found",
        ":zone.identifier",
    ];
    let name = name.to_ascii_lowercase();
    STARTS.iter().any(|it| name.starts_with(it))
        || ENDS.iter().any(|it| name.ends_with(it))
        || name.contains(".dpkg-")
        || (name.starts_with("readme") && !name.ends_with(".toml"))
}

//! `~` in the path of a data directory. No shell expands it in a file, in a service's variables, or after `--flag=`.

use std::path::{Path, PathBuf};

/// Replaces a leading `~` by the user's directory.
///
/// A directory that exists under the literal path is kept, with a warning: it has the data of a version that took `~` for
/// a name, and a node must not begin empty beside it.
///
/// # Errors
/// The user's directory is unknown, or the path names that of another user, as in `~weir/data`.
#[expect(clippy::disallowed_methods, reason = "before a node starts")]
pub fn expand(path: &Path, warn: impl FnOnce(String)) -> Result<PathBuf, String> {
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") {
        return Ok(path.to_owned());
    }
    if path.is_dir() {
        warn(format!(
            "{path:?} exists in the working directory, with \"~\" as part of its name, and is used; to use the home \
             directory, stop the node and move the data there"
        ));
        return Ok(path.to_owned());
    }
    let wrong = |why| format!("must be written out, since {why}; is {path:?}");
    let rest = path
        .strip_prefix("~")
        .map_err(|_| wrong("only \"~/\" stands for a home directory"))?;
    let home = std::env::home_dir().filter(|home| home.is_absolute());
    let home = home.ok_or_else(|| wrong("the home directory is unknown"))?;
    Ok(home.join(rest))
}

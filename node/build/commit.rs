//! Finds the commit of the source.
//!
//! It reads the files of a repository itself, since `git` is often of no use to a build: `cargo install --git` does not
//! need it installed, it refuses a checkout of another user, and a container build gets no objects.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Hex digits of a commit that are shown: as many as the Linux kernel needs to tell its own apart.
const DIGITS: usize = 12;
/// Longest name that a packager may give in place of a commit; it has to fit into a table.
const NAME_BYTES_MAX: usize = 64;

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// `None` if nothing names it.
    pub(crate) commit: Option<String>,
    /// What changes with the commit, and little else. All of it exists: cargo takes a missing path for a changed one.
    pub(crate) watched: Vec<PathBuf>,
}

/// The commit that is `given`, or else the one that `git archive` has `archived`, or else that of the checkout at `root`.
/// The error is the rule that `given` breaks.
pub(crate) fn find(given: &str, archived: &str, root: &Path) -> Result<Found, String> {
    let given = given.trim();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.+".contains(&byte);
    if given.len() > NAME_BYTES_MAX || !given.bytes().all(is_plain) {
        return Err(format!(
            "must be at most {NAME_BYTES_MAX} letters, digits or -_.+, is {given:?}"
        ));
    }
    let mut found = Found::default();
    found.commit = if given.is_empty() {
        abbreviated(archived).or_else(|| checked_out(root, &mut found.watched))
    } else {
        abbreviated(given).or_else(|| Some(given.to_owned()))
    };
    Ok(found)
}

/// The beginning of a whole SHA-1 or SHA-256.
fn abbreviated(text: &str) -> Option<String> {
    let hash = text.trim();
    let is_hash = [40, 64].contains(&hash.len()) && hash.bytes().all(|it| it.is_ascii_hexdigit());
    is_hash.then(|| hash.chars().take(DIGITS).collect())
}

/// Looks only at `root`: a repository further up would be that of whoever has unpacked the source there.
fn checked_out(root: &Path, watched: &mut Vec<PathBuf>) -> Option<String> {
    // In a linked worktree or a submodule, `.git` is a file that names the directory.
    let own = match read(&root.join(".git")) {
        Some(link) => root.join(link.strip_prefix("gitdir: ")?),
        None => root.join(".git"),
    };
    let common = read(&own.join("commondir")).map_or_else(|| own.clone(), |it| own.join(it));
    let head = read(&own.join("HEAD"))?;
    watched.push(own.join("HEAD"));
    if common.join("reftable").is_dir() {
        let tables = [&own, &common].map(|dir| dir.join("reftable"));
        watched.extend(tables.into_iter().filter(|dir| dir.is_dir()));
        return ask_git(root);
    }
    let Some(branch) = head.strip_prefix("ref: ") else {
        return abbreviated(&head);
    };
    // A packed branch has no file, until its next commit creates one.
    let loose = common.join(branch);
    let mut nearest = loose.ancestors().take_while(|path| *path != common);
    watched.extend(nearest.find(|path| path.exists()).map(Path::to_owned));
    if let Some(hash) = read(&loose) {
        return abbreviated(&hash);
    }
    let packed = read(&common.join("packed-refs"))?;
    watched.push(common.join("packed-refs"));
    let mut lines = packed.lines().filter_map(|line| line.split_once(' '));
    abbreviated(lines.find(|(_, name)| *name == branch)?.0)
}

/// For references in the binary format.
fn ask_git(root: &Path) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.args(["rev-parse", "HEAD"]).current_dir(root).output();
    abbreviated(&String::from_utf8(output.ok()?.stdout).ok()?)
}

fn read(file: &Path) -> Option<String> {
    Some(std::fs::read_to_string(file).ok()?.trim().to_owned())
}

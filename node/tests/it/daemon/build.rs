//! The commit of a build: how it is found, and where it shows.

#[path = "../../../build/commit.rs"]
mod commit;

use super::*;
use crate::command::run;
use std::time::SystemTime;
use weir_node::build_info::{COMMIT, VERSION};

/// What a file has before `git archive` fills it in.
const NOT_ARCHIVED: &str = "$Format:%H$\n";

fn git(dir: &Path, words: &str) -> String {
    let mut git = std::process::Command::new("git");
    git.env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap());
    git.args(["-c", "user.name=a", "-c", "user.email=a@example.org"]);
    let output = git
        .args(words.split(' '))
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(output.status.success(), "{words}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Everything by which cargo would notice that a path has changed, and the contents, since times are coarse.
fn fingerprint(path: &Path) -> Vec<(Option<SystemTime>, Option<Vec<u8>>)> {
    let modified = path.metadata().and_then(|it| it.modified()).ok();
    let inner = path.read_dir().into_iter().flatten();
    let inner = inner.flat_map(|entry| fingerprint(&entry.unwrap().path()));
    inner
        .chain([(modified, std::fs::read(path).ok())])
        .collect()
}

#[test]
fn a_checkout_is_built_again_for_a_new_commit_and_not_for_other_work() {
    let dir = tempfile::tempdir().unwrap();
    let (main, linked) = (dir.path().join("main"), dir.path().join("linked"));
    git(dir.path(), "init --initial-branch=topic/a main");
    git(&main, "commit --allow-empty -m first");
    for (step, root) in [
        ("status", &main),
        ("pack-refs --all", &main),
        ("worktree add -b other ../linked", &linked),
        ("checkout --detach", &main),
    ] {
        git(&main, step);
        let found = commit::find("", NOT_ARCHIVED, root).unwrap();
        assert_eq!(
            found.commit.unwrap(),
            git(root, "rev-parse HEAD")[..12],
            "{step}"
        );
        assert!(found.watched.iter().all(|path| path.exists()), "{step}");
        let watched = || Vec::from_iter(found.watched.iter().map(|path| fingerprint(path)));
        let before = watched();
        file(root, "file", step);
        git(root, "add file");
        git(root, "tag --force mark");
        assert_eq!(watched(), before, "{step}");
        git(root, "commit -m next");
        assert_ne!(watched(), before, "{step}");
    }
    let unpacked = main.join("vendor");
    std::fs::create_dir(&unpacked).unwrap();
    assert_eq!(
        commit::find("", NOT_ARCHIVED, &unpacked).unwrap().commit,
        None
    );
}

#[test]
fn without_a_checkout_the_archive_or_the_packager_names_the_commit() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    file(root, "commit.txt", NOT_ARCHIVED);
    file(
        root,
        ".gitattributes",
        include_str!("../../../build/.gitattributes"),
    );
    for step in ["init", "add .", "commit -m first"] {
        git(root, step);
    }
    let (hash, archive) = (
        git(root, "rev-parse HEAD"),
        git(root, "archive HEAD commit.txt"),
    );
    // The file's contents follow its header in the archive.
    let (_, archived) = archive.trim_end_matches('\0').rsplit_once('\0').unwrap();
    let find = |given: &str| {
        commit::find(given, archived, &root.join("elsewhere")).map(|it| it.commit.unwrap())
    };
    assert_eq!(find(" ").unwrap(), hash[..12]);
    assert_eq!(find(&"a".repeat(40)).unwrap(), "a".repeat(12));
    assert_eq!(find("abc123-dirty").unwrap(), "abc123-dirty");
    assert!(find("a\ncargo:b").is_err());
}

#[tokio::test]
async fn the_program_the_log_the_metrics_and_the_status_name_the_same_build() {
    let mut node = Machine::new();
    node.configure("");
    node.spawn(&mut node.server());
    node.reports(200, "ready").await;
    let server = node.host.of(Port::Client);
    let status = async |form| {
        run(&["ctl", "--server", &server, "status", "--output", form])
            .await
            .1
    };
    let both = format!("{VERSION} ({COMMIT})");
    let sample = format!(r#"weir_build_info{{version="{VERSION}",commit="{COMMIT}"}} 1"#);
    for (text, part) in [
        (run(&["--version"]).await.1, format!("weir {both}\n")),
        (
            node.log(),
            format!(r#""version":"{VERSION}","commit":"{COMMIT}""#),
        ),
        (node.host.get("/metrics").await.unwrap().1, sample),
        (status("table").await, both),
        (status("json").await, format!(r#""commit": "{COMMIT}""#)),
        (status("json").await, format!(r#""version": "{VERSION}""#)),
    ] {
        assert!(text.contains(&part), "{part} is missing in {text}");
    }
}

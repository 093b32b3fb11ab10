//! A node's disk that a test can fill.

use super::Trap;
use anyhow::{Context, bail, ensure};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};
use weir_raft::disk::{Disk, RealDisk};

/// Bytes of a tmpfs: room for the usage history and for minutes of a test's log.
const TMPFS_BYTES: usize = 16 * 1024 * 1024;
/// Mounts `$2` bytes on `$1`, prints a line, and waits for the end of its input.
const MOUNT: &str = r#"mount -t tmpfs -o "size=$2" weir "$1" && echo && exec cat"#;

/// What holds a data directory.
#[derive(Debug)]
pub struct Volume {
    /// The volume is full while this file exists.
    ballast: PathBuf,
    /// For a tmpfs, the only process in its mount namespace. It ends with the test, however that ends, and the mount
    /// with it.
    holder: Option<Child>,
}

impl Volume {
    /// Mounts a small tmpfs in a namespace of its own, and creates `data_dir` as a link into it.
    ///
    /// # Errors
    ///
    /// This user may not mount, or `unshare` is missing. `data_dir` was not created.
    pub async fn tmpfs(data_dir: &Path) -> anyhow::Result<Volume> {
        let mount_point = std::path::absolute(data_dir.with_extension("tmpfs"))?;
        std::fs::create_dir(&mount_point)?;
        let mut holder = Command::new("unshare")
            .args(["--map-root-user", "--mount", "sh", "-c", MOUNT, "sh"])
            .arg(&mount_point)
            .arg(TMPFS_BYTES.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("unshare")?;
        let output = holder.stdout.as_mut().context("no output")?;
        if output.read_u8().await.is_err() {
            let said = holder.wait_with_output().await?.stderr;
            bail!("{}", String::from_utf8_lossy(&said).trim());
        }
        // Processes outside a namespace reach its mounts through the root of one inside.
        let root = format!("/proc/{}/root", holder.id().context("unshare ended")?);
        let mounted = Path::new(&root).join(mount_point.strip_prefix("/")?);
        std::fs::create_dir(mounted.join("data"))?;
        std::os::unix::fs::symlink(mounted.join("data"), data_dir)?;
        Ok(Volume {
            ballast: mounted.join("ballast"),
            holder: Some(holder),
        })
    }

    /// The disk of a trapped node's host, which only pretends to be full. The usage history does not notice.
    pub fn pretended(trap: &Trap, node: u64) -> Volume {
        Volume {
            ballast: trap.full_file(node),
            holder: None,
        }
    }

    /// Takes all free space.
    pub fn fill(&self) -> anyhow::Result<()> {
        if self.holder.is_none() {
            return Ok(std::fs::write(&self.ballast, "")?);
        }
        let written = std::fs::write(&self.ballast, vec![0; TMPFS_BYTES + 1]);
        let full = matches!(&written, Err(error) if error.kind() == io::ErrorKind::StorageFull);
        ensure!(full, "the tmpfs did not fill: {written:?}");
        Ok(())
    }

    /// Leaves a node three quarters of its reserve. A pretended disk can only be full.
    pub fn fill_nearly(&self) -> anyhow::Result<()> {
        let Some(mounted) = self.holder.as_ref().and(self.ballast.parent()) else {
            return self.fill();
        };
        let capacity = RealDisk.capacity(mounted)?;
        let taken = capacity.available - capacity.reserve() * 3 / 4;
        Ok(std::fs::write(
            &self.ballast,
            vec![0; usize::try_from(taken)?],
        )?)
    }

    /// Gives back what [`Volume::fill`] took.
    pub fn free(&self) -> io::Result<()> {
        std::fs::remove_file(&self.ballast)
    }
}

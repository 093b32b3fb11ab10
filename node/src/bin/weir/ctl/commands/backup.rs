//! `backup`: saves a running cluster to a file or a pipe.

use crate::ctl::{CtlError, Form, show};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use tempfile::NamedTempFile;
use weir_client::Client;
use weir_node::file_arg::Output;
use weir_node::signals;
use weir_raft::backup::BackupFile;
use weir_raft::disk::RealDisk;

/// The warning after a backup into a pipe has failed, since the pipe's reader cannot be told.
const INCOMPLETE: &str = "the backup is incomplete: discard what was written";

/// A backup that was written whole.
struct Saved {
    cluster_id: String,
    shards: u32,
    bytes: usize,
}

/// Returns the text for stdout, which is empty if the backup itself went there.
pub(in crate::ctl) async fn backup(
    client: &Client,
    path: &Path,
    form: Form,
) -> Result<String, CtlError> {
    let output = Output::open(path).map_err(|error| CtlError::Usage(named(path, &error)))?;
    let saved = match output {
        Output::Stdout(stdout) => {
            eprint!("{}", to_pipe(client, stdout, path).await?.show(path, form));
            return Ok(String::new());
        }
        Output::Pipe(pipe) => to_pipe(client, pipe, path).await?,
        // Dropping the future removes the temporary file, which the signal's default action would leave behind.
        Output::File => tokio::select! {
            biased;
            () = signals::stop_or_hangup() => {
                return Err(CtlError::Refused("interrupted; nothing was saved".to_owned()));
            }
            saved = to_file(client, path) => saved?,
        },
    };
    Ok(saved.show(path, form))
}

fn named(path: &Path, error: &io::Error) -> String {
    format!("{}: {error}", path.display())
}

/// The file appears, or is replaced, only once it is durable and was read back. Only its owner may read it.
async fn to_file(client: &Client, path: &Path) -> Result<Saved, CtlError> {
    let failed = |error| CtlError::Refused(named(path, &error));
    let dir = path
        .parent()
        .filter(|dir| !dir.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let mut file = NamedTempFile::with_prefix_in(".weir-backup-", dir)
        .map_err(|error| CtlError::Usage(named(path, &error)))?;
    let (mut backup, mut bytes) = (client.backup().await?, 0);
    while let Some(chunk) = backup.chunk().await? {
        file.write_all(&chunk).map_err(failed)?;
        bytes += chunk.len();
    }
    file.as_file().sync_all().map_err(failed)?;
    let saved = BackupFile::open(&RealDisk, file.path())
        .map_err(|error| CtlError::Refused(error.to_string()))?;
    file.persist(path).map_err(|error| failed(error.error))?;
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(failed)?;
    Ok(Saved {
        cluster_id: saved.head().cluster_id(),
        shards: saved.head().shards,
        bytes,
    })
}

/// Passes the bytes on as they arrive, since a container may have no room for a temporary file. Unlike with other output,
/// a reader that leaves early is an error.
async fn to_pipe(client: &Client, pipe: File, path: &Path) -> Result<Saved, CtlError> {
    let failed = |error| CtlError::Refused(format!("{}; {INCOMPLETE}", named(path, &error)));
    let (routes, pipe) = (client.routes().await?, Arc::new(pipe));
    let (mut backup, mut bytes) = (client.backup().await?, 0);
    while let Some(chunk) = backup
        .chunk()
        .await
        .inspect_err(|_| eprintln!("warning: {INCOMPLETE}"))?
    {
        bytes += chunk.len();
        let pipe = Arc::clone(&pipe);
        // A slow reader must not keep the connection from answering pings.
        let written = tokio::task::spawn_blocking(move || (&*pipe).write_all(&chunk)).await;
        written
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(failed)?;
    }
    // Redirected to a file, whose disk may report a lack of space only now.
    if pipe.metadata().map_err(failed)?.is_file() {
        pipe.sync_all().map_err(failed)?;
    }
    let drawn = Some(routes.drawn_id).filter(|id| !id.is_empty());
    Ok(Saved {
        cluster_id: drawn.unwrap_or(routes.cluster_id),
        shards: routes.shards,
        bytes,
    })
}

impl Saved {
    fn show(self, path: &Path, form: Form) -> String {
        let file = path.display().to_string();
        show::saved(&file, &self.cluster_id, self.shards, self.bytes, form)
    }
}

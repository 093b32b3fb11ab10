//! `backup`: saves a running cluster to a file.

use super::{CtlError, Form};
use serde_json::json;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use tempfile::NamedTempFile;
use weir_client::Client;
use weir_node::plural::counted;
use weir_raft::backup::BackupFile;
use weir_raft::disk::RealDisk;

/// The file appears, or is replaced, only once it is durable and was read back. Only its owner may read it.
pub(super) async fn backup(client: &Client, path: &Path, form: Form) -> Result<String, CtlError> {
    let named = |error: io::Error| format!("{}: {error}", path.display());
    let failed = |error| CtlError::Refused(named(error));
    if path.symlink_metadata().is_ok_and(|it| !it.is_file()) {
        return Err(CtlError::Usage(format!(
            "{} is not a regular file",
            path.display()
        )));
    }
    let dir = path
        .parent()
        .filter(|dir| !dir.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let mut file = NamedTempFile::with_prefix_in(".weir-backup-", dir)
        .map_err(|error| CtlError::Usage(named(error)))?;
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

    let (file, id, shards) = (
        path.display().to_string(),
        saved.head().cluster_id(),
        saved.head().shards,
    );
    Ok(match form {
        Form::Table => format!(
            "saved {} of cluster {id} to {file}: {bytes} bytes\n",
            counted(shards as usize, "shard")
        ),
        Form::Json => format!(
            "{:#}\n",
            json!({ "file": file, "cluster_id": id, "shards": shards, "bytes": bytes })
        ),
    })
}

//! The parts of a backup.
//!
//! A backup file is its head, with the catalog and the audit trail, followed by each shard. The caller fetches the parts one
//! by one, each shard from its leader.

use super::{Admin, Authorized, audit};
use crate::error::{catalog_error, malformed};
use crate::limits::{BACKUP_CHUNK_BYTES, BACKUP_CHUNK_WITHIN};
use crate::shards::error::wire_error;
use bytes::Bytes;
use futures::future::ready;
use futures::stream::{BoxStream, StreamExt, once, poll_fn};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use weir_admission::ShardId;
use weir_proto::error::{Reason, WireError};
use weir_raft::catalog::Audit;

/// The bytes of one part, in chunks of at most [`BACKUP_CHUNK_BYTES`]. An error ends it.
pub(crate) type Chunks = BoxStream<'static, Result<Bytes, BackupError>>;

/// Why a part broke off after the node had agreed to send it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupError {
    /// The catalog could not be read.
    #[error(transparent)]
    Catalog(WireError),
    /// The state of a shard could not be copied.
    #[error("shard {}: {why}", shard.0)]
    Shard { shard: ShardId, why: String },
    /// The caller took no chunk for [`BACKUP_CHUNK_WITHIN`].
    #[error("the backup was not read in time")]
    NotRead,
    /// The runtime dropped the task that sends it.
    #[error("the node is stopping")]
    Stopping,
}

/// Both methods return as soon as the node has agreed, and take the part while it is read: that may outlast the timeout of
/// a call. Both are `OVERLOADED` while too many other parts are being sent.
impl Admin {
    /// The head of a backup. This is what the audit trail records as a backup.
    ///
    /// # Errors
    /// It cannot be recorded.
    pub(crate) async fn backup_head(
        &self,
        Authorized { caller, .. }: Authorized,
    ) -> Result<Chunks, WireError> {
        let permit = self.backup_permit()?;
        let groups = self.groups().clone();
        let record = Audit {
            who: caller.name().to_string(),
            what: "backup".to_owned(),
            ..Audit::default()
        };
        audit::write(&groups, record).await.map_err(catalog_error)?;
        Ok(chunks(permit, async move {
            let taken = groups.backup_head().await;
            taken.map_err(|error| BackupError::Catalog(catalog_error(error)))
        }))
    }

    /// The state of a shard, with everything that it has answered before this call.
    ///
    /// # Errors
    /// There is no such shard, or this node does not lead it with a quorum.
    pub(crate) async fn backup_shard(
        &self,
        _: Authorized,
        shard: ShardId,
    ) -> Result<Chunks, WireError> {
        let permit = self.backup_permit()?;
        let groups = self.groups().clone();
        let Some(group) = groups.group(shard).cloned() else {
            let rule = format!("must be below {}, is {}", groups.identity().shards, shard.0);
            return Err(malformed("shard", rule));
        };
        let confirmed = self.shards.read(shard, |_| ()).await;
        confirmed.map_err(|error| wire_error(error, &self.shards))?;
        Ok(chunks(permit, async move {
            let taken = groups.backup_shard(&group).await;
            taken.map_err(|error| BackupError::Shard {
                shard,
                why: error.to_string(),
            })
        }))
    }

    fn backup_permit(&self) -> Result<OwnedSemaphorePermit, WireError> {
        let permit = self.backup_permits.clone().try_acquire_owned();
        permit.map_err(|_| {
            WireError::new(
                Reason::Overloaded,
                "other backups are being taken; try again when one has ended",
            )
        })
    }
}

/// Takes a part and sends it, in a task of its own, so that a caller that stops reading keeps neither permit nor memory.
fn chunks(
    permit: OwnedSemaphorePermit,
    part: impl Future<Output = Result<[Bytes; 2], BackupError>> + Send + 'static,
) -> Chunks {
    let (sender, mut receiver) = mpsc::channel(1);
    let sending = tokio::spawn(async move {
        let _permit = permit;
        send(part.await?, sender).await
    });
    let failure = once(sending).filter_map(|sent| {
        let sent = sent.unwrap_or(Err(BackupError::Stopping));
        ready(sent.err().map(Err))
    });
    let chunks = poll_fn(move |cx| receiver.poll_recv(cx));
    chunks.map(Ok).chain(failure).boxed()
}

async fn send(part: [Bytes; 2], to: mpsc::Sender<Bytes>) -> Result<(), BackupError> {
    for bytes in part {
        // Copied, since a slice would keep all of the part in memory.
        for chunk in bytes.chunks(BACKUP_CHUNK_BYTES).map(Bytes::copy_from_slice) {
            let sent = to.send_timeout(chunk, BACKUP_CHUNK_WITHIN).await;
            sent.map_err(|_| BackupError::NotRead)?;
        }
    }
    Ok(())
}

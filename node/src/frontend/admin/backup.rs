//! The API for backups.

use crate::frontend::metadata::principal_of;
use crate::limits::{BACKUP_CHUNK_BYTES, BACKUP_CHUNK_WITHIN, BACKUP_PARTS_AT_ONCE};
use crate::request::error::{catalog_error, malformed, wire_error};
use crate::request::shards::Shards;
use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use futures::stream::{BoxStream, StreamExt, once, poll_fn};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tonic::{Request, Response, Status};
use weir_admission::ShardId;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1::backup_service_server::BackupService;
use weir_proto::v1::{BackupRequest, BackupResponse};
use weir_raft::catalog::{Audit, CatalogError};

/// A part that this node has agreed to send. Taking it may outlast the timeout of a call, which ends with its headers.
type Part = BoxFuture<'static, Result<[Bytes; 2], Status>>;

/// Serves the parts of backups.
pub struct BackupApi {
    shards: Shards,
    room: Arc<Semaphore>,
}

impl BackupApi {
    /// Serves `shards`.
    pub fn new(shards: Shards) -> BackupApi {
        BackupApi {
            shards,
            room: Arc::new(Semaphore::new(BACKUP_PARTS_AT_ONCE)),
        }
    }

    async fn head(&self, who: String) -> Result<Part, CatalogError> {
        let groups = self.shards.groups().clone();
        let audit = Audit {
            who,
            what: "backup".to_owned(),
            ..Audit::default()
        };
        match groups.catalog().record(vec![audit]).await {
            Ok(()) | Err(CatalogError::Absent) => {}
            Err(error) => return Err(error),
        }
        Ok(Box::pin(async move {
            Ok(groups.backup_head().await.map_err(catalog_error)?)
        }))
    }

    async fn shard(&self, shard: u32) -> Result<Part, WireError> {
        let groups = self.shards.groups().clone();
        let Some(group) = groups.group(ShardId(shard)).cloned() else {
            let message = format!("must be below {}, is {shard}", groups.identity().shards);
            return Err(malformed("shard", message));
        };
        let confirmed = self.shards.read(group.shard(), |_| ()).await;
        confirmed.map_err(|error| wire_error(error, &self.shards))?;
        Ok(Box::pin(async move {
            let taken = groups.backup_shard(&group).await;
            taken.map_err(|error| Status::unavailable(format!("shard {shard}: {error}")))
        }))
    }
}

#[tonic::async_trait]
impl BackupService for BackupApi {
    type BackupStream = BoxStream<'static, Result<BackupResponse, Status>>;

    async fn backup(
        &self,
        request: Request<BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let who = principal_of(&request)?.as_str().to_owned();
        let room = Arc::clone(&self.room).try_acquire_owned();
        let room =
            room.map_err(|_| WireError::new(Reason::Overloaded, "other backups are being taken"))?;
        let part = match request.into_inner().shard {
            None => self.head(who).await.map_err(catalog_error)?,
            Some(shard) => self.shard(shard).await?,
        };
        let (sender, mut chunks) = mpsc::channel(1);
        // A task of its own, so that a caller that stops reading does not keep room and memory.
        let sending = tokio::spawn(async move {
            let _room = room;
            send(part, sender).await
        });
        let failure = once(sending).filter_map(|sent| {
            let sent = sent.unwrap_or_else(|_| Err(Status::unavailable("the node is stopping")));
            ready(sent.err().map(Err))
        });
        Ok(Response::new(
            poll_fn(move |cx| chunks.poll_recv(cx))
                .map(Ok)
                .chain(failure)
                .boxed(),
        ))
    }
}

async fn send(part: Part, to: mpsc::Sender<BackupResponse>) -> Result<(), Status> {
    for bytes in part.await? {
        // Copied, since a slice would keep all of the part in memory.
        for chunk in bytes.chunks(BACKUP_CHUNK_BYTES).map(Bytes::copy_from_slice) {
            let sent = to
                .send_timeout(BackupResponse { chunk }, BACKUP_CHUNK_WITHIN)
                .await;
            sent.map_err(|_| Status::deadline_exceeded("the backup was not read in time"))?;
        }
    }
    Ok(())
}

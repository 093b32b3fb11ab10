//! Reads a backup from a running cluster.

use crate::limits::BACKUP_CHUNK_WITHIN;
use crate::shared::Destination;
use crate::transport::rpc::{Rpc, Unary, too_old};
use crate::{Channel, Client, Error, wire};
use std::ops::Range;
use tonic::{Request, Streaming};
use weir_admission::ShardId;
use weir_proto::v1::backup_service_client::BackupServiceClient;

/// The bytes of a backup file, as they arrive.
#[derive(Debug)]
pub struct Backup {
    client: Client,
    part: Streaming<wire::BackupResponse>,
    shards_left: Range<u32>,
}

impl Client {
    /// Begins a backup for `weir restore`. It has everything that the cluster answered before this call.
    pub async fn backup(&self) -> Result<Backup, Error> {
        let head = wire::BackupRequest { shard: None };
        Ok(Backup {
            client: self.clone(),
            shards_left: 0..self.learn_routes().await?.shards,
            part: self.deliver(&Destination::Any, head).await?,
        })
    }
}

impl Backup {
    /// The next bytes, or `None` at the end. After an error the backup has to be begun anew.
    pub async fn chunk(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let broken = |why: &str| Error::unavailable(format!("the backup was interrupted: {why}"));
        loop {
            let next = tokio::time::timeout(BACKUP_CHUNK_WITHIN, self.part.message()).await;
            let next = next.map_err(|_| broken("a node sends nothing"))?;
            if let Some(next) = next.map_err(|status| broken(status.message()))? {
                return Ok(Some(next.chunk.into()));
            }
            let Some(shard) = self.shards_left.next() else {
                return Ok(None);
            };
            let leader = Destination::Shard(ShardId(shard));
            let request = wire::BackupRequest { shard: Some(shard) };
            self.part = self.client.deliver(&leader, request).await?;
        }
    }
}

impl Rpc for wire::BackupRequest {
    type Answer = Streaming<wire::BackupResponse>;

    fn commits(&self) -> bool {
        false
    }

    async fn send(request: Request<Self>, channel: Channel) -> Unary<Self::Answer> {
        let answer = BackupServiceClient::new(channel).backup(request).await;
        answer.map_err(too_old)
    }
}

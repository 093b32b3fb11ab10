//! `BackupService`: the parts of a backup.

use super::AdminService;
use crate::access::Method;
use crate::admin::BackupError;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use tonic::{Request, Response, Status};
use weir_admission::ShardId;
use weir_proto::v1 as wire;
use weir_proto::v1::backup_service_server::BackupService;

#[tonic::async_trait]
impl BackupService for AdminService {
    type BackupStream = BoxStream<'static, Result<wire::BackupResponse, Status>>;

    async fn backup(
        &self,
        request: Request<wire::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let authorized = self.authorize(&request, Method::Backup)?;
        let chunks = match request.into_inner().shard {
            None => self.0.backup_head(authorized).await?,
            Some(shard) => self.0.backup_shard(authorized, ShardId(shard)).await?,
        };
        let messages = chunks.map_ok(|chunk| wire::BackupResponse { chunk });
        Ok(Response::new(messages.map_err(status_of).boxed()))
    }
}

fn status_of(error: BackupError) -> Status {
    match &error {
        BackupError::Catalog(error) => error.to_status(),
        BackupError::Shard { .. } | BackupError::Stopping => Status::unavailable(error.to_string()),
        BackupError::NotRead => Status::deadline_exceeded(error.to_string()),
    }
}

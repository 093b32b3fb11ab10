//! Takes the release or the extension of a prepaid call to the node that started it: see `delegate.proto`.

use super::message::read_answer;
use super::{Peers, forget_if_refused};
use crate::limits::SETTLE_WITHIN;
use crate::operation::Answered;
use tokio::time::timeout;
use weir_admission::ShardId;
use weir_proto::peer::v1::SettleCallRequest;
use weir_proto::peer::v1::delegate_service_client::DelegateServiceClient;
use weir_raft::NodeId;

impl Peers {
    /// Sends a request once, as this node's. `None` if no answer comes.
    pub(crate) async fn settle_call(
        &self,
        node: NodeId,
        mut request: SettleCallRequest,
    ) -> Option<Answered> {
        request.sender = Some(self.groups.introduce(node));
        let mut client = DelegateServiceClient::new(self.channel(node)?);
        let settled = timeout(SETTLE_WITHIN, client.settle_call(request)).await;
        let settled = (settled.ok()?).inspect_err(|it| forget_if_refused(&self.channels, node, it));
        // Only the answer to an ask names a shard.
        Some(read_answer(settled.ok()?.into_inner().answer?, ShardId(0)))
    }
}

//! How the planner reaches the cluster from `weir ctl`: through the client, with many requests at once.

use crate::ctl::CtlError;
use weir_admission::ProviderName;
use weir_client::{Client, Error};
use weir_node::admin::planner::{Cluster, Order, Pace, Planned};
use weir_node::limits::RESPONSES_WAITING_MAX;
use weir_policy::diff::changes;
use weir_proto::v1 as wire;
use weir_provider::Profiles;

/// Reads in flight. They may have to wait for memory on their node, which refuses those beyond its bound, also of other operators.
pub(super) const READS_AT_ONCE: usize = RESPONSES_WAITING_MAX / 2;
/// Puts in flight. Each waits for a read and three commits, two of them for the audit trail, and those in flight share all
/// four. With more, a busy cluster would not answer within the client's first timeout.
pub(super) const PUTS_AT_ONCE: usize = 128;

/// The pace for this many `requests`. If all of them begin at once their order does not matter, and the cluster is not asked
/// for its number of shards.
pub(super) async fn pace(
    client: &Client,
    requests: usize,
    at_once: usize,
) -> Result<Pace, CtlError> {
    let shards = if requests > at_once {
        client.routes().await?.shards
    } else {
        1
    };
    let order = Order::ByShard { shards };
    Ok(Pace { at_once, order })
}

/// The cluster to which a client is connected.
pub(super) struct Remote<'a>(pub(super) &'a Client);

impl Cluster for Remote<'_> {
    type Error = Error;

    async fn get(&self, target: &str) -> Result<Option<wire::Target>, Error> {
        match self.0.get_target(target).await {
            Ok(current) => Ok(Some(current)),
            Err(Error::TargetUnknown { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn check_provider(&self, plan: &Planned, provider: &str) -> Result<(), Error> {
        if provider == ProviderName::ANY || Profiles::built_in().get(provider).is_some() {
            return Ok(());
        }
        // Only a node knows its own profiles. A replay checks a policy as a put does, and changes nothing.
        match self.0.replay(&plan.target, plan.policy.clone()).await {
            Err(Error::Invalid { message }) if message.contains("policy.provider") => {
                Err(Error::Invalid {
                    message: format!("{message}; see target {:?}", plan.target),
                })
            }
            // A replay can fail where a put would not, for example for lack of a permission.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn put(&self, plan: &Planned, expected: u64) -> Result<wire::PutTargetResponse, Error> {
        let policy = plan.policy.clone();
        let answer = self.0.put_target(&plan.target, policy, Some(expected));
        let conflict = match answer.await {
            Err(conflict @ Error::Conflict { .. }) => conflict,
            answer => return answer,
        };
        // If the first answer was lost, the client's retry conflicts with its own success.
        let now = self.0.get_target(&plan.target).await?;
        let is_own = now.version == expected.saturating_add(1)
            && changes(now.policy.as_ref(), &plan.policy).is_empty();
        if !is_own {
            return Err(conflict);
        }
        Ok(wire::PutTargetResponse {
            version: now.version,
            changed: true,
        })
    }
}

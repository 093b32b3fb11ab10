//! Administrative requests. Answers are wire types ([`crate::wire`]).

use crate::failure::Failure;
use crate::limits::{ADMIN_FIRST_TIMEOUTS, ADMIN_TIMEOUT, PROBE_MIN, RETRY_MAX};
use crate::options::Timeout;
use crate::rpc::Rpc;
use crate::shared::{Destination, Undelivered};
use crate::{Client, Error, wire};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;
use weir_admission::{ShardId, TargetName};

/// The targets of a cluster, and which shards are missing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetList {
    /// Sorted by name.
    pub targets: Vec<wire::Target>,
    /// Shards whose leader did not answer: their targets are not listed.
    pub missing_shards: Vec<u32>,
}

impl Client {
    /// Creates or replaces a target's policy. `expected_version`: `None` replaces any version, 0 only creates,
    /// n replaces only version n.
    ///
    /// Retried for up to ten seconds. If the first try of a conditional put took effect but its answer was
    /// lost, the retry reports [`Error::Conflict`]: read the target, then decide.
    pub async fn put_target(
        &self,
        target: &str,
        policy: wire::Policy,
        expected_version: Option<u64>,
    ) -> Result<wire::PutTargetResponse, Error> {
        let request = wire::PutTargetRequest {
            target: target.to_owned(),
            policy: Some(policy),
            expected_version,
        };
        self.ask_leader(target, request).await
    }

    /// Reads the policy and current use of a target.
    pub async fn get_target(&self, target: &str) -> Result<wire::Target, Error> {
        let request = wire::GetTargetRequest {
            target: target.to_owned(),
        };
        let answer = self.ask_leader(target, request).await?;
        answer.target.ok_or_else(|| Error::Internal {
            message: "answer without a target".into(),
        })
    }

    /// Lists the targets of all shards, and the shards whose leader did not answer.
    pub async fn list_targets(&self) -> Result<TargetList, Error> {
        let shared = &self.owner.shared;
        let shards = self.learn_routes().await?.shards;
        let mut missing: BTreeSet<u32> = (0..shards).collect();
        let mut targets: BTreeMap<String, wire::Target> = BTreeMap::new();
        let rounds = ADMIN_FIRST_TIMEOUTS.into_iter().chain([ADMIN_TIMEOUT]);
        for (round, timeout) in rounds.enumerate() {
            if round > 0 {
                tokio::time::sleep(PROBE_MIN).await;
                self.learn_routes().await?;
            }
            let leaders: BTreeSet<_> = missing
                .iter()
                .map(|shard| shared.node_for(Some(ShardId(*shard))))
                .collect();
            for leader in leaders {
                let request = wire::ListTargetsRequest::default();
                match shared.send(None, &leader, request, timeout).await {
                    Ok(list) => {
                        missing.retain(|shard| !list.shards.contains(shard));
                        let named = list.targets.into_iter();
                        targets.extend(named.map(|target| (target.name.clone(), target)));
                    }
                    Err(Failure::Fault(error)) => return Err(error),
                    Err(failure) => tracing::debug!(node = %leader, ?failure, "no target list"),
                }
            }
            if missing.is_empty() {
                break;
            }
        }
        Ok(TargetList {
            targets: targets.into_values().collect(),
            missing_shards: missing.into_iter().collect(),
        })
    }

    /// Lists the current policy of a target and the previous ones still stored, newest first.
    pub async fn list_versions(&self, target: &str) -> Result<Vec<wire::PolicyVersion>, Error> {
        let request = wire::ListVersionsRequest {
            target: target.to_owned(),
        };
        Ok(self.ask_leader(target, request).await?.versions)
    }

    /// Explains how an ask would be answered and what is ahead of it. Changes nothing.
    pub async fn explain(
        &self,
        request: wire::ExplainRequest,
    ) -> Result<wire::ExplainResponse, Error> {
        let target = request.target.clone();
        self.ask_leader(&target, request).await
    }

    /// Deletes a target. Its use is remembered for as long as a limit could need it.
    pub async fn delete_target(
        &self,
        target: &str,
        expected_version: Option<u64>,
    ) -> Result<(), Error> {
        let request = wire::DeleteTargetRequest {
            target: target.to_owned(),
            expected_version,
        };
        let destination = Destination::Target(target_name(target)?);
        match self.try_deliver(&destination, request).await {
            Ok(_) => Ok(()),
            // An earlier try deleted it, and its answer was lost.
            Err(Undelivered {
                error: Error::TargetUnknown { .. },
                may_have_happened: true,
                ..
            }) => Ok(()),
            Err(undelivered) => Err(undelivered.error),
        }
    }

    /// Nodes, groups, leaders, terms and applied positions, collected by the first node that answers.
    pub async fn status(&self) -> Result<wire::StatusResponse, Error> {
        self.ask_any_node(wire::StatusRequest { local: false })
            .await
    }

    /// The routes known to the first node that answers.
    pub async fn routes(&self) -> Result<wire::RoutesResponse, Error> {
        self.ask_any_node(wire::RoutesRequest {}).await
    }

    /// Transfers a shard's leadership to another node.
    pub async fn transfer(&self, shard: u32, to: u64) -> Result<(), Error> {
        let shards = self.learn_routes().await?.shards;
        if shard >= shards {
            let last = shards.saturating_sub(1);
            let message = format!("unknown shard {shard}, the cluster has shards 0 to {last}");
            return Err(Error::Invalid { message });
        }
        let destination = Destination::Shard(ShardId(shard));
        self.deliver(&destination, wire::TransferRequest { shard, to })
            .await
            .map(|_| ())
    }

    async fn ask_leader<R: Rpc>(&self, target: &str, request: R) -> Result<R::Answer, Error> {
        self.deliver(&Destination::Target(target_name(target)?), request)
            .await
    }

    async fn ask_any_node<R: Rpc>(&self, request: R) -> Result<R::Answer, Error> {
        self.deliver(&Destination::Any, request).await
    }

    async fn learn_routes(&self) -> Result<wire::RoutesResponse, Error> {
        let routes = self.routes().await?;
        self.owner
            .shared
            .learn(&routes)
            .map_err(|error| Error::Internal {
                message: error.to_string(),
            })?;
        Ok(routes)
    }

    async fn deliver<R: Rpc>(
        &self,
        destination: &Destination,
        request: R,
    ) -> Result<R::Answer, Error> {
        let delivered = self.try_deliver(destination, request).await;
        delivered.map_err(|undelivered| undelivered.error)
    }

    async fn try_deliver<R: Rpc>(
        &self,
        destination: &Destination,
        request: R,
    ) -> Result<R::Answer, Undelivered> {
        let shared = &self.owner.shared;
        let started = Instant::now();
        let until = started + RETRY_MAX;
        let mut again = false;
        for timeout in ADMIN_FIRST_TIMEOUTS {
            let next = Instant::now() + timeout;
            let message = request.clone();
            let delivered = shared
                .deliver_on(destination, message, Timeout::Exactly(timeout), next, again)
                .await;
            match delivered {
                Ok(answer) => return Ok(answer),
                // No node has answered for the shard: try again with a longer timeout.
                Err(undelivered) if undelivered.unanswered => {
                    again |= undelivered.may_have_happened;
                }
                Err(undelivered) => return Err(undelivered),
            }
        }
        let delivered = shared.deliver_on(
            destination,
            request,
            Timeout::Exactly(ADMIN_TIMEOUT),
            until,
            again,
        );
        delivered.await.map_err(|mut undelivered| {
            if let Error::Unavailable { message, .. } = &mut undelivered.error {
                // The message is about the last try only; add how long all of them took.
                let tried_for = started.elapsed().as_secs_f64();
                *message += &format!("; tried for {tried_for:.1} s");
            }
            undelivered
        })
    }
}

fn target_name(target: &str) -> Result<TargetName, Error> {
    TargetName::new(target).map_err(|error| Error::Invalid {
        message: format!("target {error}"),
    })
}

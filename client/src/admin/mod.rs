//! Administrative requests. Answers are wire types ([`crate::wire`]).

pub(crate) mod access;
pub(crate) mod backup;
mod calls;
pub(crate) mod history;
mod members;

use crate::limits::{ADMIN_FIRST_TIMEOUTS, ADMIN_TIMEOUT, LIST_PAGES_MAX, RETRY_MAX};
use crate::options::Timeout;
use crate::routing::leaders::Address;
use crate::shared::Destination;
use crate::transport::failure::Failure;
use crate::transport::rpc::Rpc;
use crate::{Client, Error, wire};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_admission::{Rules, ShardId, TargetName};
use weir_proto::convert;
use weir_proto::limits::PAGE_TARGETS_MAX;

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
    ///
    /// A policy with keys that not all nodes know is [`Error::Invalid`], which names the nodes to upgrade.
    pub async fn put_target(
        &self,
        target: &str,
        policy: wire::Policy,
        expected_version: Option<u64>,
    ) -> Result<wire::PutTargetResponse, Error> {
        // What is wrong with an invalid policy is left for the cluster to say.
        if let Ok(valid) = convert::policy::read(&policy) {
            self.require_rules(valid.rules_needed()).await?;
        }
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
        let mut next_round_at = None;
        for timeout in rounds {
            if let Some(at) = next_round_at {
                tokio::time::sleep_until(at).await;
                // The node that named the leaders may be cut off from them.
                shared.pass_over(&shared.node_for(None));
                self.learn_routes().await?;
            }
            // A dead leader fails at once, but the rounds together have to outlast an election.
            next_round_at = Some(Instant::now() + timeout);
            let leaders: BTreeSet<_> = missing
                .iter()
                .map(|shard| shared.node_for(Some(ShardId(*shard))))
                .collect();
            for leader in leaders {
                match self.list_at(&leader, timeout).await {
                    Ok(list) => {
                        missing.retain(|shard| !list.shards.contains(shard));
                        let named = list.targets.into_iter();
                        targets.extend(named.map(|target| (target.name.clone(), target)));
                    }
                    Err(failure) if failure.is_fault() => return Err(failure.into_error()),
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
            Err(failure) => match (failure.may_have_happened, failure.into_error()) {
                (true, Error::TargetUnknown { .. }) => Ok(()),
                (_, error) => Err(error),
            },
        }
    }

    /// Ends a target's hold after a Retry-After. Returns what was left of it: zero if the target was not held, or if
    /// an earlier try ended the hold and its answer was lost.
    ///
    /// Until all nodes know version 2 of the rules this is [`Error::Invalid`], which names those to upgrade.
    pub async fn resume_target(&self, target: &str) -> Result<Duration, Error> {
        self.require_rules(Rules::V2).await?;
        let request = wire::ResumeTargetRequest {
            target: target.to_owned(),
        };
        let answer = self.ask_leader(target, request).await?;
        Ok(Duration::from_micros(answer.held_for_us))
    }

    /// Nodes, groups, leaders, terms and applied positions, collected by the first node that answers. If that reaches
    /// no majority, it may be the one that is cut off or has lost its data: then the seed that reaches the most counts.
    pub async fn status(&self) -> Result<wire::StatusResponse, Error> {
        let request = wire::StatusRequest { local: false };
        let reached = |status: &wire::StatusResponse| {
            status.nodes.iter().filter(|node| node.reachable).count()
        };
        let mut best = self.ask_any_node(request).await?;
        if 2 * reached(&best) > best.nodes.len() {
            return Ok(best);
        }
        let (shared, mut answers) = (&self.owner.shared, JoinSet::new());
        let asked = shared.node_for(None);
        for seed in shared.options.seeds.iter().filter(|it| ***it != *asked) {
            let (shared, seed) = (shared.clone(), Address::from(seed.as_str()));
            let [timeout, ..] = ADMIN_FIRST_TIMEOUTS;
            answers.spawn(async move { shared.send(None, &seed, &request, timeout).await });
        }
        for other in answers.join_all().await.into_iter().flatten() {
            if reached(&other) > reached(&best) {
                best = other;
            }
        }
        Ok(best)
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

    /// All pages of one node's list, as one. `timeout` is for each page.
    async fn list_at(
        &self,
        node: &Address,
        timeout: Duration,
    ) -> Result<wire::ListTargetsResponse, Failure> {
        let mut list = wire::ListTargetsResponse::default();
        let mut page_token = String::new();
        for _ in 0..LIST_PAGES_MAX {
            let request = wire::ListTargetsRequest {
                page_size: PAGE_TARGETS_MAX,
                page_token,
            };
            let page = self
                .owner
                .shared
                .send(None, node, &request, timeout)
                .await?;
            list.targets.extend(page.targets);
            list.shards.extend(page.shards);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
        Ok(list)
    }

    /// Refuses if a node says that it does not know these rules. A leader that knows them checks this itself, but one
    /// that does not would drop the new fields of a request and report success.
    async fn require_rules(&self, needed: Rules) -> Result<(), Error> {
        if needed == Rules::V1 {
            return Ok(());
        }
        let mut older = Vec::new();
        // Each node is asked itself: an older one would not pass on what the others know.
        let mut answers = JoinSet::new();
        for node in self.routes().await?.nodes {
            let shared = self.owner.shared.clone();
            // All at once, so that one that hangs holds up none that can tell.
            answers.spawn(async move {
                let (address, request) = (node.address.into(), wire::StatusRequest { local: true });
                let answer = shared.send(None, &address, &request, ADMIN_TIMEOUT).await;
                Some((node.node_id, answer.ok()?.nodes.pop()?))
            });
        }
        while let Some(answer) = answers.join_next().await {
            let Ok(Some((node, status))) = answer else {
                continue;
            };
            if status.groups.iter().any(|it| it.rules >= needed.number()) {
                // A shard has switched, so all nodes know the rules.
                return Ok(());
            }
            if status.newest_rules < needed.number() {
                older.push(node);
            }
        }
        if older.is_empty() {
            return Ok(());
        }
        older.sort_unstable();
        let older = Vec::from_iter(older.iter().map(|node| format!("node {node}"))).join(", ");
        let what = match needed {
            Rules::V1 | Rules::V2 => "provider_counts, hold_max and resume",
            Rules::V3 => "blocks, alone_for and home",
        };
        let message =
            format!("{what} need version {needed} of the rules on all nodes: upgrade {older}");
        Err(Error::Invalid { message })
    }

    async fn ask_leader<R: Rpc>(&self, target: &str, request: R) -> Result<R::Answer, Error> {
        self.deliver(&Destination::Target(target_name(target)?), request)
            .await
    }

    pub(crate) async fn ask_any_node<R: Rpc>(&self, request: R) -> Result<R::Answer, Error> {
        self.deliver(&Destination::Any, request).await
    }

    pub(crate) async fn learn_routes(&self) -> Result<wire::RoutesResponse, Error> {
        let routes = self.routes().await?;
        self.owner
            .shared
            .learn(&routes)
            .map_err(|error| Error::Internal {
                message: error.to_string(),
            })?;
        Ok(routes)
    }

    pub(crate) async fn deliver<R: Rpc>(
        &self,
        destination: &Destination,
        request: R,
    ) -> Result<R::Answer, Error> {
        let delivered = self.try_deliver(destination, request).await;
        delivered.map_err(Failure::into_error)
    }

    async fn try_deliver<R: Rpc>(
        &self,
        destination: &Destination,
        request: R,
    ) -> Result<R::Answer, Failure> {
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
                Err(failure) if !failure.is_fault() => {
                    again |= failure.may_have_happened;
                }
                Err(failure) => return Err(failure),
            }
        }
        let delivered = shared.deliver_on(
            destination,
            request,
            Timeout::Exactly(ADMIN_TIMEOUT),
            until,
            again,
        );
        delivered.await.map_err(|mut failure| {
            if failure.is_denial() {
                return failure;
            }
            // The message is about the last try only; add how long all of them took.
            let tried_for = started.elapsed().as_secs_f64();
            failure.message = format!("{}; tried for {tried_for:.1} s", failure.message).into();
            failure
        })
    }
}

fn target_name(target: &str) -> Result<TargetName, Error> {
    TargetName::new(target).map_err(|error| Error::Invalid {
        message: format!("target {error}"),
    })
}

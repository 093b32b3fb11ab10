//! Requests about targets and their policies.

use super::leader_of;
use crate::call::target_name;
use crate::limits::{ADMIN_FIRST_TIMEOUTS, ADMIN_TIMEOUT, LIST_PAGES_MAX};
use crate::routing::leaders::Address;
use crate::transport::connections::Try;
use crate::transport::failure::Failure;
use crate::transport::operator::OperatorRpc as _;
use crate::{Client, Error, wire};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::lean::IntoTree as _;
use weir_admission::{AdminOperation, Operation, Policy, Rules, ShardId};
use weir_proto::convert;
use weir_proto::convert::needs::{needs_rules, policy_needs};
use weir_proto::limits::PAGE_TARGETS_MAX;

/// The released name of this module in log filters.
const LOG: &str = "weir_client::admin";

/// The targets of a cluster, and which shards are missing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetList {
    /// Sorted by name.
    pub targets: Vec<wire::Target>,
    /// Shards whose leader did not answer: their targets are not listed.
    pub missing_shards: Vec<u32>,
}

fn result_of_put(result: wire::PutTargetResult) -> Result<wire::PutTargetResponse, Error> {
    if let Some(response) = result.response {
        return Ok(response);
    }
    let failure = (result.error).map_or_else(Failure::invalid_answer, Failure::of_session);
    let mut error = failure.into_error();
    if let Error::Conflict { version, .. } = &mut error {
        *version = result.version.unwrap_or(0);
    }
    Err(error)
}

impl Client {
    /// Creates or replaces a target's policy. `expected_version`: `None` replaces any version, 0 only creates,
    /// n replaces only version n.
    ///
    /// Retried for up to ten seconds. If the first try of a conditional put took effect but its answer was
    /// lost, the retry reports [`Error::Conflict`]: read the target, then decide.
    ///
    /// A policy with keys that not all nodes know is [`Error::Invalid`], which names the nodes to upgrade. So is one that
    /// would lose credit: see [`Client::send_put_target`].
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
            drop_credit: false,
        };
        self.send_put_target(request).await
    }

    /// Like [`Client::put_target`], with all fields of the request. `drop_credit` allows a policy that leaves a limit of credit
    /// without a successor, and all balances in it are then lost.
    pub async fn send_put_target(
        &self,
        request: wire::PutTargetRequest,
    ) -> Result<wire::PutTargetResponse, Error> {
        // What is wrong with an invalid policy is left for the cluster to say, so it has to know all its keys: an older
        // one would drop the wrong key with the other new ones, and accept the rest.
        if let Some(read) = request.policy.as_ref().map(convert::policy::read_unchecked) {
            self.require_rules(read.rules_needed(), || policy_needs(&read))
                .await?;
        }
        self.ask_leader(&request.target.clone(), request).await
    }

    /// Makes up to 128 [puts](Client::put_target) in one request of at most 2 MiB, and returns their results in the same
    /// order. Each succeeds or fails by itself.
    ///
    /// The request goes to the leader of the first target, so all targets should be in one shard. A put for which that
    /// node is not the leader is [`Error::Unavailable`].
    ///
    /// # Errors
    /// The request as a whole has failed. A node of version 1.0 does not know it, and refuses it as [`Error::Invalid`], or
    /// under access control as [`Error::Denied`].
    pub async fn put_targets(
        &self,
        puts: Vec<wire::PutTargetRequest>,
    ) -> Result<Vec<Result<wire::PutTargetResponse, Error>>, Error> {
        let Some(first) = puts.first().map(|it| it.target.clone()) else {
            return Ok(Vec::new());
        };
        let policies = puts.iter().filter_map(|it| it.policy.as_ref());
        let policies = policies.map(convert::policy::read_unchecked);
        if let Some(newest) = policies.max_by_key(Policy::rules_needed) {
            self.require_rules(newest.rules_needed(), || policy_needs(&newest))
                .await?;
        }
        let count = puts.len();
        let request = wire::PutTargetsRequest { puts };
        let results = self.ask_leader(&first, request).await?.results;
        if results.len() != count {
            return Err(Failure::invalid_answer().into_error());
        }
        Ok(results.into_iter().map(result_of_put).collect())
    }

    /// Tells what putting a policy would do to the limits with `each` and the fixed windows that we enforce: whose use each
    /// takes, how many tenants that affects, and which credit would be lost. Changes nothing.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a policy that a put would refuse, and before feature level 5.
    pub async fn preview_target(
        &self,
        target: &str,
        policy: wire::Policy,
    ) -> Result<wire::PreviewTargetResponse, Error> {
        let request = wire::PreviewTargetRequest {
            target: target.to_owned(),
            policy: Some(policy),
        };
        self.ask_leader(target, request).await
    }

    /// Reads the policy and current use of a target.
    pub async fn get_target(&self, target: &str) -> Result<wire::Target, Error> {
        let request = wire::GetTargetRequest {
            target: target.to_owned(),
        };
        let found = self.ask_leader(target, request).await?.target;
        found.ok_or_else(|| Error::internal("answer without a target"))
    }

    /// Lists the targets of all shards, and the shards whose leader did not answer.
    pub async fn list_targets(&self) -> Result<TargetList, Error> {
        let shared = &self.owner.shared;
        let shards = self.learn_routes().await?.shards;
        let mut missing: BTreeSet<u32> = (0..shards).into_tree();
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
                .into_tree();
            for leader in leaders {
                match self.list_at(&leader, timeout).await {
                    Ok(list) => {
                        missing.retain(|shard| !list.shards.contains(shard));
                        let named = list.targets.into_iter();
                        targets.extend(named.map(|target| (target.name.clone(), target)));
                    }
                    Err(failure) if failure.is_fault() => return Err(failure.into_error()),
                    Err(failure) => {
                        tracing::debug!(target: LOG, node = %leader, ?failure, "no target list")
                    }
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
        self.ask_leader(&request.target.clone(), request).await
    }

    /// Deletes a target. Its use is remembered for as long as a limit could need it. A target with a limit of credit is
    /// [`Error::Invalid`]: see [`Client::send_delete_target`].
    pub async fn delete_target(
        &self,
        target: &str,
        expected_version: Option<u64>,
    ) -> Result<(), Error> {
        let request = wire::DeleteTargetRequest {
            target: target.to_owned(),
            expected_version,
            drop_credit: false,
        };
        self.send_delete_target(request).await
    }

    /// Like [`Client::delete_target`], with all fields of the request. `drop_credit` allows a target with a limit of credit, and
    /// all balances in it are then lost.
    pub async fn send_delete_target(
        &self,
        request: wire::DeleteTargetRequest,
    ) -> Result<(), Error> {
        let destination = leader_of(&request.target)?;
        match self.deliver_encoded(&destination, request.encoded()).await {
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
        let resume = Operation::Admin(AdminOperation::Resume(target_name(target)?));
        self.require_rules(Rules::V2, || needs_rules(&resume))
            .await?;
        let request = wire::ResumeTargetRequest {
            target: target.to_owned(),
        };
        let answer = self.ask_leader(target, request).await?;
        Ok(Duration::from_micros(answer.held_for_us))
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
            let at = Try::at(node, timeout);
            let page = self.owner.shared.send(None, at, &request).await?;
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
    pub(super) async fn require_rules(
        &self,
        needed: Rules,
        needs: impl Fn() -> String,
    ) -> Result<(), Error> {
        if needed.is_first() {
            return Ok(());
        }
        let mut older = Vec::new();
        // Each node is asked itself: an older one would not pass on what the others know.
        let nodes = self.routes().await?.nodes;
        let mut answers = self.ask_each(&nodes, &wire::StatusRequest { local: true });
        while let Some(answer) = answers.join_next().await {
            let Ok((node, Ok(mut answer))) = answer else {
                continue;
            };
            let Some(status) = answer.nodes.pop() else {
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
        let message = format!("{}: upgrade {older}", needs());
        Err(Error::invalid(message))
    }
}

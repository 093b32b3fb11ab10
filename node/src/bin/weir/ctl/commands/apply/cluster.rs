//! How the planner reaches the cluster from `weir ctl`: through the client, with many requests at once.

use crate::ctl::CtlError;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};
use weir_admission::ProviderName;
use weir_client::{Client, Error};
use weir_node::admin::planner::{Batched, Cluster, Listing, Pace, Planned};
use weir_node::limits::RESPONSES_WAITING_MAX;
use weir_policy::diff::changes;
use weir_proto::limits::PUTS_MAX;
use weir_proto::v1 as wire;
use weir_provider::Profiles;

/// Reads in flight. They may have to wait for memory on their node, which refuses those beyond its bound, also of other operators.
pub(super) const READS_AT_ONCE: usize = RESPONSES_WAITING_MAX / 2;
/// Single puts in flight. They share their reads and commits as those of a batch do, and so have the same bound.
pub(super) const PUTS_AT_ONCE: usize = PUTS_MAX;
/// How much longer than the client each phase of a command waits for a slow cluster: an election and a few commits on the slowest disks.
const PATIENCE: Duration = Duration::from_secs(30);
/// The time for the status that tells a slow cluster from a dead one. Beside a silent node in another region it takes 6 s.
const STATUS_WITHIN: Duration = Duration::from_secs(8);
/// The pause before a request to a slow cluster is repeated.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// The pace for the requests about this many `targets`. For a single one, the cluster is not asked for its number of shards.
pub(super) async fn pace(
    client: &Client,
    targets: usize,
    at_once: usize,
) -> Result<Pace, CtlError> {
    let shards = if targets > 1 {
        client.routes().await?.shards
    } else {
        1
    };
    Ok(Pace { at_once, shards })
}

/// The cluster to which a client is connected.
pub(super) struct Remote<'a> {
    client: &'a Client,
    /// True once a node has refused a whole batch, as those of version 1.0 do.
    refuses_batches: AtomicBool,
    /// Until when unanswered requests are repeated. The first of them finds that out for all.
    patient_until: OnceCell<Instant>,
}

impl Remote<'_> {
    pub(super) fn new(client: &Client) -> Remote<'_> {
        Remote {
            client,
            refuses_batches: AtomicBool::new(false),
            patient_until: OnceCell::new(),
        }
    }

    /// Repeats a request that the client has given up, if most nodes answer: their cluster is then probably just slow.
    async fn patiently<T, F>(&self, request: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let find_out = || async {
            let nodes = timeout(STATUS_WITHIN, self.nodes())
                .await
                .unwrap_or_default();
            let is_slow = 2 * nodes.iter().filter(|it| it.reachable).count() > nodes.len();
            Instant::now() + PATIENCE * u32::from(is_slow)
        };
        loop {
            match request().await {
                Err(error @ Error::Unavailable { .. }) => {
                    if *self.patient_until.get_or_init(find_out).await <= Instant::now() {
                        return Err(error);
                    }
                }
                result => return result,
            }
            sleep(REPEAT_AFTER).await;
        }
    }

    /// True if access control is off, or the operator's principal passes the `test`. False if the cluster does not tell.
    async fn is_allowed(&self, test: fn(&wire::Principal) -> bool) -> bool {
        let me = self.client.who_am_i().await;
        me.is_ok_and(|me| !me.enabled || me.principal.as_ref().is_some_and(test))
    }

    /// The number of targets in the cluster, by the replicas that answer.
    async fn count_targets(&self) -> Result<u64, Error> {
        let nodes = self.client.status().await?.nodes;
        let groups = nodes.iter().flat_map(|node| &node.groups);
        let by_shard = BTreeMap::from_iter(groups.map(|it| (it.shard, it.targets)));
        Ok(by_shard.into_values().sum())
    }

    /// The result of a put in place of the `expected` version, which has met a `conflict`. If the first answer was lost, the
    /// client's retry conflicts with its own success.
    async fn after_conflict(
        &self,
        plan: &Planned,
        expected: u64,
        conflict: Error,
    ) -> Result<wire::PutTargetResponse, Error> {
        let get = || self.client.get_target(&plan.target);
        let now = self.patiently(get).await?;
        // A target that was deleted goes on from its last version.
        let creates = expected == 0 && plan.in_force == 0;
        let is_own = (creates || now.version == expected.saturating_add(1))
            && changes(now.policy.as_ref(), &plan.policy).is_empty();
        if !is_own {
            return Err(conflict);
        }
        Ok(wire::PutTargetResponse {
            version: now.version,
            changed: true,
        })
    }

    /// What became of a put in a batch. One that another try or another node might accept is made singly.
    async fn batched(
        &self,
        plan: &Planned,
        result: Result<wire::PutTargetResponse, Error>,
    ) -> Batched<Error> {
        match result {
            Err(Error::Unavailable { .. } | Error::Overloaded | Error::Denied { .. }) => None,
            Err(conflict @ Error::Conflict { .. }) => {
                Some(self.after_conflict(plan, plan.in_force, conflict).await)
            }
            result => Some(result),
        }
    }
}

impl Cluster for Remote<'_> {
    type Error = Error;

    async fn get(&self, target: &str) -> Result<Option<wire::Target>, Error> {
        match self.patiently(|| self.client.get_target(target)).await {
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
        match self.client.replay(&plan.target, plan.policy.clone()).await {
            Err(Error::Invalid { message })
                if message.contains("policy.provider") || message.contains("].profile") =>
            {
                Err(Error::Invalid {
                    message: format!("{message}; see target {:?}", plan.target),
                })
            }
            // A replay can fail where a put would not, for example for lack of a permission.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn preview(&self, plan: &Planned) -> Option<wire::PreviewTargetResponse> {
        let policy = plan.policy.clone();
        self.client.preview_target(&plan.target, policy).await.ok()
    }

    async fn nodes(&self) -> Vec<wire::NodeStatus> {
        self.client.status().await.unwrap_or_default().nodes
    }

    async fn confined_targets(&self) -> Vec<String> {
        fn has(principal: &wire::Principal, role: wire::Role) -> bool {
            principal.roles.contains(&i32::from(role))
        }
        // Only a cluster admin may list the principals.
        if !self
            .is_allowed(|me| has(me, wire::Role::ClusterAdmin))
            .await
        {
            return Vec::new();
        }
        let all = self.client.access().await.unwrap_or_default().principals;
        let clients = all.into_iter().filter(|it| has(it, wire::Role::Client));
        let confined = clients.filter(|it| !it.bound_tenant.is_empty() && !it.trusted);
        Vec::from_iter(confined.flat_map(|it| it.targets))
    }

    async fn list(&self, listing: &mut Listing, most: usize) {
        if !self.count_targets().await.is_ok_and(|it| it <= most as u64) {
            return;
        }
        let Ok(list) = self.client.list_targets().await else {
            return;
        };
        listing.add(list.targets);
        let sees_all = |me: &wire::Principal| me.targets.iter().any(|it| it == "*");
        if list.missing_shards.is_empty() && self.is_allowed(sees_all).await {
            listing.complete();
        }
    }

    async fn may_put(&self) -> bool {
        let is_admin = |me: &wire::Principal| {
            let admins = [wire::Role::PolicyAdmin, wire::Role::ClusterAdmin];
            me.roles().any(|it| admins.contains(&it))
        };
        self.is_allowed(is_admin).await
    }

    async fn put_batch(&self, plans: &[&Planned]) -> Vec<Batched<Error>> {
        if self.refuses_batches.load(Ordering::Relaxed) {
            return vec![None; plans.len()];
        }
        let puts = || plans.iter().map(|it| it.request(it.in_force)).collect();
        match self.patiently(|| self.client.put_targets(puts())).await {
            Ok(results) => {
                let results = plans.iter().zip(results);
                let results = Vec::from_iter(results.map(|(plan, it)| self.batched(plan, it)));
                join_all(results).await
            }
            // The client has tried for as long as it would for each put.
            Err(error) if error.is_retryable() => vec![Some(Err(error)); plans.len()],
            Err(_) => {
                self.refuses_batches.store(true, Ordering::Relaxed);
                vec![None; plans.len()]
            }
        }
    }

    async fn put(&self, plan: &Planned, expected: u64) -> Result<wire::PutTargetResponse, Error> {
        let put = || self.client.send_put_target(plan.request(expected));
        match self.patiently(put).await {
            Err(conflict @ Error::Conflict { .. }) => {
                self.after_conflict(plan, expected, conflict).await
            }
            answer => answer,
        }
    }
}

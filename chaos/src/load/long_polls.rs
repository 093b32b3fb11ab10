//! Thousands of calls that wait on one node, each in a long poll on a connection of its own.
//!
//! They arrive at a target that has no room. One tenant comes first and has half of the calls, so serving them as they came would
//! starve the others. When all wait, the policy changes to a steady rate.

use super::idle_connections::allow_files;
use super::overload::{PRIORITY, TARGET, policy};
use anyhow::{Context, ensure};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use weir_client::wire;
use weir_kit::http::Connection;
use weir_kit::stats::jain;
use weir_kit::{Cluster, Program};

/// Tenants, all of the same weight.
pub const TENANTS: usize = 5;
/// Polls that are sent before the queue is looked at. Only among these is the order of arrival unknown.
pub const WAVE: usize = 100;
/// The longest long poll.
const WAIT: Duration = Duration::from_secs(120);
/// Timeout for a wave to arrive, or for the queue to empty.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long polls may be missing from the queue before the refused ones are sent again.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// A cluster, and the polls at one of its nodes. Dropping it ends both.
pub struct LongPolls {
    /// In the order of their arrival.
    waiting: Vec<LongPoll>,
    cluster: Cluster,
    node: u64,
}

/// One waiting call.
struct LongPoll {
    tenant: usize,
    /// The request's JSON.
    ask: String,
    connection: Connection,
}

impl LongPoll {
    async fn send(&mut self) -> anyhow::Result<()> {
        self.connection.send("/v1/admit", &self.ask).await
    }

    /// Asks again if the node has refused for overload, as it does on a busy machine. Fails for any other answer.
    async fn repeat_if_refused(&mut self) -> anyhow::Result<()> {
        if !self.connection.has_answer() {
            return Ok(());
        }
        let answer = self.connection.answer().await?;
        ensure!(
            answer.status == 503 && answer.body.contains("OVERLOADED"),
            "answered while the target is full: {answer:?}"
        );
        self.send().await
    }
}

/// What the calls got that were served first.
#[derive(Debug)]
pub struct Served {
    /// The time from the change of the policy to the last of their grants.
    pub took: Duration,
    /// Jain's index of the tenants' grants, until one of them had no call left: 1 if they are equal.
    pub fairness: f64,
    /// The most places by which a grant was earlier or later than its turn among its tenant's calls.
    pub displaced_max: usize,
}

impl LongPolls {
    /// Starts three nodes with one shard and a full target, and chooses its leader or a follower for the polls.
    pub async fn start(program: impl Into<Program>, at_leader: bool) -> anyhow::Result<LongPolls> {
        let mut cluster = Cluster::new(program, 1)?;
        // A busy machine is no outage.
        cluster.set_variable("WEIR__HTTP__UNGATED_AFTER_MS", "3600000");
        cluster.start().await?;
        let full = paced(1, Duration::from_secs(3600), wire::InitialUse::Full);
        cluster.client()?.put_target(TARGET, full, None).await?;
        let leader = cluster.leader(TARGET).await?;
        let mut nodes = cluster.ids().into_iter();
        let node = nodes.find(|id| (*id == leader) == at_leader);
        Ok(LongPolls {
            waiting: Vec::new(),
            node: node.context("no such node")?,
            cluster,
        })
    }

    /// Sends `count` polls, and returns by how many bytes the node's resident memory has grown for each when all wait.
    pub async fn arrive(&mut self, count: usize) -> anyhow::Result<u64> {
        allow_files(count as u64)?;
        let address = self.cluster.address(self.node);
        // Even a full limit lets the first call pass. With its deadline, this one takes no place if it does not.
        let first = json!({"target": TARGET, "cost": {"requests": 1}, "deadline_ms": 1000});
        let mut connection = Connection::open(&address).await?;
        connection.post("/v1/admit", &first.to_string()).await?;
        let before = self.cluster.node(self.node)?.resident_bytes()?;
        for number in 0..count {
            let is_first_half = number < count / 2;
            let tenant = if is_first_half {
                0
            } else {
                1 + number % (TENANTS - 1)
            };
            let ask = json!({
                "target": TARGET, "tenant": format!("tenant-{tenant}"), "priority": PRIORITY, "cost": {"requests": 1},
                "id": format!("{number:032x}"), "wait_ms": WAIT.as_millis(),
            });
            let mut poll = LongPoll {
                tenant,
                ask: ask.to_string(),
                connection: Connection::open(&address).await?,
            };
            poll.send().await?;
            self.waiting.push(poll);
            if (number + 1) % WAVE == 0 || number + 1 == count {
                self.until_queued(number + 1).await?;
            }
        }
        let after = self.cluster.node(self.node)?.resident_bytes()?;
        Ok(after.saturating_sub(before) / count.max(1) as u64)
    }

    /// Lets `per_s` calls start each second until `count` have. Then all others hang up, which has to empty the queue.
    pub async fn serve(&mut self, count: usize, per_s: u64) -> anyhow::Result<Served> {
        let mut calls = [0; TENANTS];
        let polls = self.waiting.drain(..).map(|poll| {
            let (tenant, mut connection) = (poll.tenant, poll.connection);
            let turn = calls[tenant];
            calls[tenant] += 1;
            async move {
                let answer = connection.answer().await?;
                ensure!(answer.status == 200, "not admitted: {}", answer.body);
                Ok((tenant, turn))
            }
        });
        let mut polls = FuturesUnordered::from_iter(polls);
        let (client, begun) = (self.cluster.client()?, Instant::now());
        let steady = paced(per_s, Duration::from_secs(1), wire::InitialUse::Empty);
        client.put_target(TARGET, steady, None).await?;
        let (mut grants, mut shares, mut displaced_max) = ([0usize; TENANTS], [0; TENANTS], 0);
        for _ in 0..count {
            let (tenant, turn) = timeout(WAIT, polls.next())
                .await?
                .context("too few polls")??;
            displaced_max = grants[tenant].abs_diff(turn).max(displaced_max);
            grants[tenant] += 1;
            if grants.iter().zip(calls).all(|(got, calls)| *got < calls) {
                shares = grants;
            }
        }
        let took = begun.elapsed();
        // So that nothing but the hang-ups can empty the queue.
        let full = paced(1, Duration::from_secs(3600), wire::InitialUse::Full);
        client.put_target(TARGET, full, None).await?;
        drop(polls);
        self.until_queued(0).await?;
        Ok(Served {
            took,
            fairness: jain(&shares.map(|it| it as f64)),
            displaced_max,
        })
    }

    async fn until_queued(&mut self, count: usize) -> anyhow::Result<()> {
        let hosts = Vec::from_iter(self.cluster.ids().iter().map(|id| self.cluster.host(*id)));
        let look = async || {
            let mut queued = 0.0;
            for host in &hosts {
                queued += host
                    .metrics()
                    .await?
                    .sum("weir_queue_depth", "")
                    .unwrap_or(0.0);
            }
            ensure!(
                queued == count as f64,
                "{queued} calls wait, and not {count}"
            );
            Ok(())
        };
        let deadline = Instant::now() + PATIENCE;
        while let Err(error) = self.cluster.retry(REPEAT_AFTER, &look).await {
            // This fails with the last words of a node that has ended.
            self.cluster.retry(Duration::ZERO, async || Ok(())).await?;
            if Instant::now() >= deadline {
                return Err(error);
            }
            // A poll of an earlier wave has been in the queue, and must not be refused any more.
            for poll in self.waiting.iter_mut().skip(count.saturating_sub(WAVE)) {
                poll.repeat_if_refused().await?;
            }
        }
        Ok(())
    }
}

/// A limit without a burst, whose name changes with its cap so that it begins anew.
fn paced(cap: u64, per: Duration, initial_use: wire::InitialUse) -> wire::Policy {
    let mut policy = policy();
    for limit in &mut policy.limits {
        limit.name = format!("requests-{cap}");
        (limit.cap, limit.per_us, limit.burst_us) = (cap, per.as_secs() * 1_000_000, Some(0));
        limit.set_initial_use(initial_use);
    }
    policy
}

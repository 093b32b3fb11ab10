//! Finds one page in the lists of all leaders, without those that do not answer.
//!
//! Each shard is asked of one node only, so nothing counts twice while an old leader still believes in itself. If a node leaves
//! out a shard, the search begins again with what is left.

use super::Coordinator;
use super::relay::{decode, is_fault};
use crate::access::{Caller, Method};
use crate::admin::overview::merge::Seek;
use crate::admin::overview::select::Window;
use crate::limits::{MERGE_WAIT_MAX, MERGE_WATCH_EVERY};
use bytes::Bytes;
use futures::future::{Either, select, try_join_all};
use prost::Message;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use tokio::time::{Instant, sleep};
use weir_admission::ShardId;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_raft::NodeId;

/// A request whose answer is a page of rows from all shards.
pub(super) trait Listing {
    type Request: Message;
    type Answer: Message + Default;
    type Row;

    const METHOD: Method;

    /// The request for some rows of one leader.
    fn request(&self, part: wire::Part, window: Window) -> Self::Request;

    /// The rows and the coverage of an answer.
    fn parts(answer: &mut Self::Answer) -> (&mut Vec<Self::Row>, &mut Option<wire::Coverage>);

    /// Adds what else the answer of a leader has.
    fn add(sum: &mut Self::Answer, more: &Self::Answer);

    /// The order in which leaders list rows.
    fn compare(&self, one: &Self::Row, other: &Self::Row) -> Ordering;
}

/// The shards that each node is asked for.
type Plan = BTreeMap<NodeId, Vec<u32>>;

impl Coordinator {
    /// The `page` of the rows of all shards, or of `only` one.
    ///
    /// # Errors
    /// A leader refuses the request or its caller, or is overloaded.
    pub(super) async fn merge<L: Listing>(
        &self,
        caller: &Caller,
        listing: &L,
        page: Window,
        only: Option<ShardId>,
    ) -> Result<L::Answer, WireError> {
        let shards = 0..self.shards.identity().shards;
        let wanted = Vec::from_iter(shards.filter(|it| only.is_none_or(|only| only.0 == *it)));
        let mut plan = self.assign(&wanted, |_, _| true);
        let (mut seek, mut may_follow) = (Seek::new(page, plan.len()), true);
        loop {
            let asks = plan.iter().zip(seek.windows());
            let asks =
                Vec::from_iter(asks.map(|((node, shards), window)| {
                    self.ask(caller, listing, *node, shards, window)
                }));
            let mut answers = try_join_all(asks).await?;
            let lost = lost::<L>(&plan, &mut answers);
            if lost.is_empty() {
                let sent = answers.iter_mut().map(|it| std::mem::take(L::parts(it).0));
                match seek.advance(sent.collect(), |one, other| listing.compare(one, other)) {
                    Some(rows) => return Ok(sum::<L>(answers, rows, &wanted)),
                    None => continue,
                }
            }
            // A shard that has moved is followed once. After that the plan only shrinks, so this ends.
            let follows = std::mem::take(&mut may_follow);
            plan = self.assign(&wanted, |node, shard| {
                let was_planned = plan.get(&node).is_some_and(|it| it.contains(&shard));
                (follows || was_planned) && !lost.contains(&(node, shard))
            });
            seek = Seek::new(page, plan.len());
        }
    }

    fn assign(&self, shards: &[u32], may_ask: impl Fn(NodeId, u32) -> bool) -> Plan {
        let mut plan = Plan::new();
        for &shard in shards {
            if let Some(node) = self.leader_of(shard).filter(|it| may_ask(*it, shard)) {
                plan.entry(node).or_default().push(shard);
            }
        }
        plan
    }

    fn leader_of(&self, shard: u32) -> Option<NodeId> {
        self.shards.groups().group(ShardId(shard))?.route().leader
    }

    /// The answer of one node. It covers nothing if the node is silent, or too old to know the method.
    async fn ask<L: Listing>(
        &self,
        caller: &Caller,
        listing: &L,
        node: NodeId,
        shards: &[u32],
        window: Window,
    ) -> Result<L::Answer, WireError> {
        let part = wire::Part {
            shards: shards.to_vec(),
            stride: window.stride,
        };
        let call = self.read(caller, L::METHOD, &listing.request(part, window));
        let give_up_at = Instant::now() + MERGE_WAIT_MAX;
        let given_up = async {
            let leads = || shards.iter().any(|it| self.leader_of(*it) == Some(node));
            while leads() && Instant::now() < give_up_at {
                sleep(MERGE_WATCH_EVERY).await;
            }
        };
        let response = match select(pin!(call.only_at(node)), pin!(given_up)).await {
            Either::Left((Ok(response), _)) => response,
            Either::Left((Err(error), _)) if is_answer(&error) => return Err(error),
            Either::Left((Err(_), _)) | Either::Right(_) => Bytes::new(),
        };
        decode(response)
    }
}

/// True if the caller has to hear it, rather than that shards are missing.
fn is_answer(error: &WireError) -> bool {
    // A leader may have left the cluster since the plan was made.
    let is_stranger = error.violations.iter().any(|it| it.field == "node_id");
    error.reason == Reason::Overloaded || (is_fault(error) && !is_stranger)
}

/// The shards of the plan that their nodes have left out.
fn lost<L: Listing>(plan: &Plan, answers: &mut [L::Answer]) -> BTreeSet<(NodeId, u32)> {
    let mut lost = BTreeSet::new();
    for ((node, shards), answer) in plan.iter().zip(answers) {
        let covered = &L::parts(answer).1.get_or_insert_default().shards;
        let left_out = shards.iter().filter(|it| !covered.contains(it));
        lost.extend(left_out.map(|shard| (*node, *shard)));
    }
    lost
}

fn sum<L: Listing>(answers: Vec<L::Answer>, rows: Vec<L::Row>, wanted: &[u32]) -> L::Answer {
    let (mut sum, mut coverage) = (L::Answer::default(), wire::Coverage::default());
    for mut answer in answers {
        let part = L::parts(&mut answer).1.take().unwrap_or_default();
        coverage.shards.extend(part.shards);
        coverage.age_us = coverage.age_us.max(part.age_us);
        L::add(&mut sum, &answer);
    }
    coverage.shards.sort_unstable();
    let missing = wanted.iter().filter(|it| !coverage.shards.contains(it));
    coverage.missing_shards = missing.copied().collect();
    let parts = L::parts(&mut sum);
    (*parts.0, *parts.1) = (rows, Some(coverage));
    sum
}

//! Answers that are put together from those of several nodes.

use super::Operators;
use super::relay::decode;
use crate::access::{Caller, Method};
use crate::limits::HISTORY_NODES_AT_ONCE;
use futures::{StreamExt, stream};
use std::collections::BTreeMap;
use weir_admission::{ShardId, TargetName};
use weir_proto::convert::history::Sum;
use weir_proto::convert::page::Page;
use weir_proto::error::{Reason, Retry, WireError};
use weir_proto::limits::PAGE_TARGETS_MAX;
use weir_proto::v1 as wire;

impl Operators {
    /// A page of the targets of all shards. It fails rather than leave one out.
    pub(super) async fn list_targets(
        &self,
        caller: &Caller,
        mut request: wire::ListTargetsRequest,
    ) -> Result<wire::ListTargetsResponse, WireError> {
        if request.page_size == 0 {
            request.page_size = PAGE_TARGETS_MAX;
        }
        let mut page = Page::read(&request, "")?;
        // A leader lists all its shards, so most need no call of their own.
        let mut whole: BTreeMap<u32, Vec<wire::Target>> = BTreeMap::new();
        let mut is_first = true;
        for shard in 0..self.shards.identity().shards {
            if !page.wants(ShardId(shard)) {
                continue;
            }
            if !std::mem::take(&mut is_first) {
                request.page_token = format!("{shard}/");
            }
            if !whole.contains_key(&shard) {
                let listed = self.list_from(caller, shard, &request).await?;
                if !listed.shards.contains(&shard) {
                    fill(&mut page, shard, listed.targets);
                    return Ok(ending_at(page.answer(), shard, listed.next_page_token));
                }
                let mut lists = BTreeMap::from_iter(listed.shards.iter().map(|it| (*it, vec![])));
                for target in listed.targets {
                    if let Some(list) = lists.get_mut(&target.shard) {
                        list.push(target);
                    }
                }
                whole.extend(lists);
            }
            fill(&mut page, shard, whole.remove(&shard).unwrap_or_default());
        }
        Ok(page.answer())
    }

    /// A page from the leader of the shard in which it begins.
    async fn list_from(
        &self,
        caller: &Caller,
        shard: u32,
        request: &wire::ListTargetsRequest,
    ) -> Result<wire::ListTargetsResponse, WireError> {
        let leader = || self.shards.groups().group(ShardId(shard))?.route().leader;
        let accept = |response| {
            let listed: wire::ListTargetsResponse = decode(response)?;
            let begins_there = listed.targets.first().is_some_and(|it| it.shard == shard);
            // A node leaves out a shard that it no longer leads.
            if !listed.shards.contains(&shard) && !begins_there {
                return Err(WireError::not_leader(None));
            }
            Ok(listed)
        };
        let call = self.read(caller, Method::ListTargets, request);
        call.follow(leader, accept).await
    }

    /// The sum of what all nodes have recorded. Those that do not answer are named.
    pub(super) async fn read_history(
        &self,
        caller: &Caller,
        request: &wire::ReadHistoryRequest,
    ) -> Result<wire::ClusterHistory, WireError> {
        let own = self.shards.identity().node;
        let call = &self.read(caller, Method::ReadHistory, request);
        // This node checks the request, and its errors are the answer.
        let first = (own, Ok(call.only_at(own).await?));
        let others = self.shards.members().into_keys().filter(|it| *it != own);
        let others = stream::iter(Vec::from_iter(others));
        let others = others.map(|node| async move { (node, call.only_at(node).await) });
        let answers = stream::iter([first]).chain(others.buffered(HISTORY_NODES_AT_ONCE));
        let mut answers = Box::pin(answers);
        let (mut history, mut sum) = (wire::ClusterHistory::default(), Sum::default());
        while let Some((node, answer)) = answers.next().await {
            let answer: wire::ReadHistoryResponse = match answer {
                Ok(response) => decode(response)?,
                Err(error) if is_fault(&error) => return Err(error),
                Err(_) => {
                    history.missing_nodes.push(node.0);
                    continue;
                }
            };
            let oldest = [history.oldest_unix_s, answer.oldest_unix_s].into_iter();
            history.oldest_unix_s = oldest.filter(|it| *it > 0).min().unwrap_or(0);
            if !answer.trouble.is_empty() {
                let (node_id, trouble) = (node.0, answer.trouble);
                let troubled = wire::TroubledNode { node_id, trouble };
                history.troubled_nodes.push(troubled);
            }
            sum.add(answer.points);
        }
        history.points = sum.into_points();
        Ok(history)
    }
}

/// True if the request is at fault, and not the node.
pub(super) fn is_fault(error: &WireError) -> bool {
    error.reason.retry() == Retry::Never && error.reason != Reason::RulesTooOld
}

fn fill(page: &mut Page, shard: u32, targets: Vec<wire::Target>) {
    let named = |it: wire::Target| Some((TargetName::new(&it.name).ok()?, it));
    let targets = Vec::from_iter(targets.into_iter().filter_map(named));
    let by_name = BTreeMap::from_iter(targets.iter().map(|(name, it)| (name.as_str(), it)));
    let read = |name: &TargetName| by_name.get(name.as_str()).copied().cloned();
    page.fill(ShardId(shard), targets.iter().map(|it| &it.0), read);
}

/// Ends a page within a shard of which the leader has more, from its own `token` on.
fn ending_at(
    mut page: wire::ListTargetsResponse,
    shard: u32,
    token: String,
) -> wire::ListTargetsResponse {
    if page.next_page_token.is_empty() {
        page.next_page_token = token;
        page.shards.retain(|it| *it != shard);
    }
    page
}

//! The list of all targets, put together from the lists of their leaders.

use super::Coordinator;
use super::relay::decode;
use crate::access::{Caller, Method};
use std::collections::BTreeMap;
use weir_admission::lean::Tree as _;
use weir_admission::{ShardId, TargetName};
use weir_proto::convert::page::Page;
use weir_proto::error::WireError;
use weir_proto::limits::PAGE_TARGETS_MAX;
use weir_proto::v1 as wire;

impl Coordinator {
    /// A page of the targets of all shards. It fails rather than leave one out.
    pub(crate) async fn list_targets(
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
                let mut lists = BTreeMap::of(listed.shards.iter().map(|it| (*it, vec![])));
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
}

fn fill(page: &mut Page, shard: u32, targets: Vec<wire::Target>) {
    let named = |it: wire::Target| Some((TargetName::new(&it.name).ok()?, it));
    let targets = Vec::from_iter(targets.into_iter().filter_map(named));
    let by_name = BTreeMap::of(targets.iter().map(|(name, it)| (name.as_str(), it)));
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

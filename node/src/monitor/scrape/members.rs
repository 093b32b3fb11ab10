//! Metrics of members, placement and feature level. Every node reports the whole cluster as it sees it, and its own health.

use super::gauge;
use crate::admin::members::summary::{has_to_move, is_silent, is_under_replicated};
use crate::admin::members::view;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use weir_proto::v1::{MemberState, Membership};
use weir_raft::Groups;

const STATES: [(&str, MemberState); 3] = [
    ("invited", MemberState::Invited),
    ("active", MemberState::Active),
    ("leaving", MemberState::Leaving),
];

pub(super) fn encode(groups: &Groups, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let Membership {
        members,
        shards,
        feature_level,
        ..
    } = view(groups);
    let health = groups.health();
    let by_state = STATES.into_iter().map(|(name, state)| {
        let count = members.iter().filter(|it| it.state() == state).count();
        ([("state", name)], count as u64)
    });
    let help = "Members of the cluster, by state";
    gauge(encoder, "members", help, by_state)?;
    for (name, help, value) in [
        (
            "members_unreachable",
            "Members that have joined and do not answer this node",
            members.iter().filter(|it| is_silent(it)).count(),
        ),
        (
            "shards_moving",
            "Shards whose replicas are not yet where they are wanted",
            shards.iter().filter(|it| has_to_move(it)).count(),
        ),
        (
            "shards_under_replicated",
            "Shards with fewer answering voters than they should have",
            shards
                .iter()
                .filter(|it| is_under_replicated(it, &members))
                .count(),
        ),
        (
            "replicas",
            "Shards of which this node holds a replica",
            groups.all().filter(|it| it.is_replica()).count(),
        ),
        (
            "disk_slow",
            "1 while the syncs of this node's log keep taking longer than 200 ms",
            usize::from(health.slow_sync.is_some()),
        ),
        (
            "links_slow",
            "Voters of this node's shards to which round trips keep taking longer than 200 ms",
            health.slow_links.len(),
        ),
        (
            "data_directory_lost",
            "1 if this node's data directory was removed or emptied while it ran",
            usize::from(health.has_lost_directory),
        ),
        (
            "feature_level",
            "Feature level of the cluster",
            feature_level as usize,
        ),
        (
            "feature_level_max",
            "Highest feature level that this node allows",
            groups.feature_level_max().0 as usize,
        ),
    ] {
        let metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(value as u64).encode(metric)?;
    }
    Ok(())
}

//! The sections and keys of a configuration, with their types.
//!
//! Any key may be missing, so that each source can be checked by itself. The zeros that stand in for missing keys are never
//! used: `default.toml` sets them all.

use super::membership::{MembershipConfig, own_addresses};
use super::{Config, HistoryConfig, LogConfig, Member, TlsConfig, TraceConfig, home};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use weir_raft::{FeatureLevel, NodeId};

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Settings {
    node: NodeSection,
    cluster: ClusterSection,
    listen: Member,
    raft: RaftSection,
    history: HistoryConfig,
    log: LogConfig,
    tls: TlsConfig,
    pub(super) trace: TraceConfig,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
struct NodeSection {
    id: u64,
    data_dir: PathBuf,
    client: String,
    peer: String,
    admin: String,
    zone: String,
    region: String,
    edge: bool,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
struct ClusterSection {
    name: String,
    shards: u32,
    replicas: u32,
    join: Vec<String>,
    feature_level_max: u32,
    member: Vec<MemberSection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct MemberSection {
    id: u64,
    client: String,
    peer: String,
    admin: String,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
struct RaftSection {
    heartbeat_ms: u64,
    election_min_ms: u64,
    election_max_ms: u64,
}

impl Settings {
    /// The configuration, or the first rule that is violated, as key and message.
    pub(super) fn into_config(self, warn: impl FnOnce(String)) -> Result<Config, (String, String)> {
        let node = NodeId(self.node.id);
        let mut members = members(self.cluster.member)?;
        if !self.cluster.join.is_empty() && !members.contains_key(&node) {
            members = [(node, Member::default())].into();
        }
        if let Some(own) = members.get_mut(&node) {
            let advertises = Member {
                client: self.node.client,
                peer: self.node.peer,
                admin: self.node.admin,
            };
            *own = own_addresses(advertises, own.clone())?;
        }
        let if_set = |number: u32| (number > 0).then_some(number);
        let own = members.get(&node).cloned().unwrap_or_default();
        let or = |set: String, own| if set.is_empty() { own } else { set };
        let config = Config {
            node,
            data_dir: home::expand(&self.node.data_dir, warn)
                .map_err(|rule| ("node.data_dir".to_owned(), rule))?,
            cluster: self.cluster.name,
            shards: self.cluster.shards,
            members,
            membership: MembershipConfig {
                join: self.cluster.join,
                zone: self.node.zone,
                region: self.node.region,
                edge: self.node.edge,
                replicas: if_set(self.cluster.replicas),
                feature_level_max: if_set(self.cluster.feature_level_max).map(FeatureLevel),
            },
            listen: Member {
                client: or(self.listen.client, own.client),
                peer: or(self.listen.peer, own.peer),
                admin: or(self.listen.admin, own.admin),
            },
            heartbeat_ms: self.raft.heartbeat_ms,
            election_min_ms: self.raft.election_min_ms,
            election_max_ms: self.raft.election_max_ms,
            history: self.history,
            log: self.log,
            tls: self.tls.checked()?,
            trace: TraceConfig {
                otlp_endpoint: self.trace.otlp_endpoint.filter(|url| !url.is_empty()),
            },
        };
        config.check()?;
        Ok(config)
    }
}

fn members(list: Vec<MemberSection>) -> Result<BTreeMap<NodeId, Member>, (String, String)> {
    let mut members = BTreeMap::new();
    for section in list {
        let key = || "cluster.member.id".to_owned();
        if section.id == 0 {
            return Err((key(), "must be at least 1".into()));
        }
        let member = Member {
            client: section.client,
            peer: section.peer,
            admin: section.admin,
        };
        if members.insert(NodeId(section.id), member).is_some() {
            return Err((key(), format!("{} is used twice", section.id)));
        }
    }
    Ok(members)
}

//! The sections and keys of a configuration, with their types.
//!
//! Any key may be missing, so that each source can be checked by itself. The zeros that stand in for missing keys are never
//! used: `default.toml` sets them all.

use super::{Config, HistoryConfig, LogConfig, Member, TlsConfig, TraceConfig, home};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use weir_raft::NodeId;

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
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
struct ClusterSection {
    name: String,
    shards: u32,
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
        let members = members(self.cluster.member)?;
        let own = members.get(&node).cloned().unwrap_or_default();
        let or = |set: String, own| if set.is_empty() { own } else { set };
        let config = Config {
            node,
            data_dir: home::expand(&self.node.data_dir, warn)
                .map_err(|rule| ("node.data_dir".to_owned(), rule))?,
            cluster: self.cluster.name,
            shards: self.cluster.shards,
            members,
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

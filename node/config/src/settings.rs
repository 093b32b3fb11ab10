//! The sections and keys of a configuration, with their types.
//!
//! Any key may be missing, so that each source can be checked by itself. The zeros that stand in for missing keys are never
//! used: `default.toml` sets them all.

use super::address::Addresses;
use super::founding::{self, Purpose};
use super::membership::MembershipConfig;
use super::webhook::WebhookSection;
use super::{
    Config, DEFAULT_CONFIG, HistoryConfig, HttpConfig, LogConfig, Member, ReplayConfig,
    ThreadsConfig, TlsConfig, TraceConfig, rule, tilde,
};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use weir_raft::disk::RealDisk;
use weir_raft::{Contents, FeatureLevel, NodeId};

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Settings {
    node: NodeSection,
    cluster: ClusterSection,
    listen: Member,
    raft: RaftSection,
    threads: ThreadsConfig,
    history: HistoryConfig,
    replay: ReplayConfig,
    http: HttpConfig,
    log: LogConfig,
    tls: TlsConfig,
    pub(super) trace: TraceConfig,
    webhook: WebhookSection,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
struct NodeSection {
    id: u64,
    data_dir: PathBuf,
    profiles_dir: PathBuf,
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
    found_by_majority: bool,
    feature_level_max: u32,
    member: Vec<MemberSection>,
}

#[derive(Deserialize, PartialEq)]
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
    pub(super) fn into_config(
        mut self,
        purpose: Purpose,
        mut warn: impl FnMut(String),
    ) -> Result<Config, (String, String)> {
        let node = NodeId(self.node.id);
        let data_dir = tilde::expand(&self.node.data_dir, &mut warn)
            .map_err(|rule| ("node.data_dir".to_owned(), rule))?;
        let profiles_dir = tilde::expand(&self.node.profiles_dir, &mut warn)
            .map_err(|rule| ("node.profiles_dir".to_owned(), rule))?;
        let contents = match purpose {
            Purpose::Serve => Contents::read(&RealDisk, &data_dir),
            Purpose::Restore => Contents::Empty,
        };
        let founds = self.cluster.join.is_empty() && purpose.may_found(&contents);
        let members = self.take_members(purpose, founds, &contents, &mut warn)?;
        let mut addresses = Addresses::new(node, &contents, &mut warn);
        addresses.check_seeds(&mut self.cluster.join)?;
        let own = members.get(&node).cloned().unwrap_or_default();
        let listen = addresses.listen(self.listen, own)?;
        let if_set = |number: u32| (number > 0).then_some(number);
        let config = Config {
            node,
            data_dir,
            profiles_dir: Some(profiles_dir).filter(|it| !it.as_os_str().is_empty()),
            cluster: self.cluster.name,
            shards: self.cluster.shards,
            members,
            membership: MembershipConfig {
                join: self.cluster.join,
                found_by_majority: self.cluster.found_by_majority,
                zone: self.node.zone,
                region: self.node.region,
                edge: self.node.edge,
                replicas: if_set(self.cluster.replicas),
                feature_level_max: if_set(self.cluster.feature_level_max).map(FeatureLevel),
            },
            listen,
            heartbeat_ms: self.raft.heartbeat_ms,
            election_min_ms: self.raft.election_min_ms,
            election_max_ms: self.raft.election_max_ms,
            threads: self.threads,
            history: self.history,
            replay: self.replay,
            http: self.http,
            log: self.log,
            tls: self.tls.checked()?,
            webhook: self.webhook.checked(&mut warn)?,
            trace: TraceConfig {
                otlp_endpoint: self.trace.otlp_endpoint.filter(|url| !url.is_empty()),
            },
        };
        config.check()?;
        if founds {
            founding::check(&config)?;
        }
        founding::check_edge(&config, &contents)?;
        Ok(config)
    }

    /// The listed members, with this node at the addresses that it advertises. One that is not listed stands alone.
    fn take_members(
        &mut self,
        purpose: Purpose,
        founds: bool,
        contents: &Contents,
        warn: &mut dyn FnMut(String),
    ) -> Result<BTreeMap<NodeId, Member>, (String, String)> {
        let node = NodeId(self.node.id);
        let list = std::mem::take(&mut self.cluster.member);
        let defaults = toml::from_str::<Settings>(DEFAULT_CONFIG);
        let is_default = defaults.is_ok_and(|it| it.cluster.member == list);
        let mut members = members(list)?;
        let advertises = Member {
            client: std::mem::take(&mut self.node.client),
            peer: std::mem::take(&mut self.node.peer),
            admin: std::mem::take(&mut self.node.admin),
        };
        if !members.contains_key(&node) {
            let has_addresses = advertises != Member::default();
            let stands_alone = !self.cluster.join.is_empty() || (!founds && has_addresses);
            rule(stands_alone, "node.id", || {
                let known: Vec<String> = members.keys().map(NodeId::to_string).collect();
                let remedy = if founds {
                    "other nodes need --join"
                } else {
                    "other nodes need --client-address, --peer-address and --admin-address"
                };
                format!(
                    "must be one of the members ({}), is {node}; {remedy}",
                    known.join(", ")
                )
            })?;
            if !is_default && !members.is_empty() {
                warn(format!(
                    "cluster.member is not used, since it does not list node {node}; the cluster keeps its members itself, \
                     and `weir ctl member list` shows them"
                ));
            }
            members.clear();
        }
        let listed_peer = members.get(&node).map(|own| own.peer.clone());
        if founds && members.len() > 1 && matches!(contents, Contents::Empty) {
            founding::warn_of_other_peer(&advertises.peer, &listed_peer.unwrap_or_default(), warn);
        }
        Addresses::new(node, contents, warn).members(members, advertises, purpose)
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

//! What founders derive from their configuration.
//!
//! All have the same cluster name, founders and number of shards. The *lineage* is a digest of these, so they agree on it
//! without talking, and nodes with different configurations refuse each other instead of forming two clusters with one
//! name. A cluster without a catalog has no other id.

use crate::limits::{CLUSTER_NAME_BYTES, FOUNDERS_MAX, REPLICAS, SHARDS_MAX, TAIL_ENTRIES_MIN};
use crate::membership::catalog::Profile;
use crate::{Config, FeatureLevel, FeatureLevels, NodeId};
use std::collections::BTreeMap;
use weir_admission::ShardId;

/// FNV-1a with 128 bits: offset basis and prime.
const FNV_OFFSET: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const FNV_PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
/// Domain separator of the digest.
const DOMAIN: &[u8] = b"weir cluster 1";

/// The lineage of a configuration: 32 hex digits.
///
/// FNV-1a over the domain separator, the cluster name, the number of shards, and each member's number and address
/// in order of number. Strings are prefixed with their length.
pub(crate) fn cluster_id(config: &Config) -> String {
    let mut digest = Digest(FNV_OFFSET);
    digest.text(DOMAIN);
    digest.text(config.cluster.as_bytes());
    digest.number(u64::from(config.shards));
    for (node, profile) in &config.members {
        digest.number(node.0);
        digest.text(profile.peer.as_bytes());
    }
    format!("{:032x}", digest.0)
}

struct Digest(u128);

impl Digest {
    fn bytes(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u128::from(*byte)).wrapping_mul(FNV_PRIME);
        }
    }

    fn number(&mut self, number: u64) {
        self.bytes(&number.to_le_bytes());
    }

    fn text(&mut self, text: &[u8]) {
        self.number(text.len() as u64);
        self.bytes(text);
    }
}

/// The preferred leader of a shard. Spreads leaders evenly.
pub(crate) fn preferred_leader(
    shard: ShardId,
    members: &BTreeMap<NodeId, Profile>,
) -> Option<NodeId> {
    let place = (shard.0 as usize).checked_rem(members.len())?;
    members.keys().nth(place).copied()
}

/// This node's turn to bootstrap a shard; 0 for the preferred leader.
pub(crate) fn bootstrap_rank(
    shard: ShardId,
    node: NodeId,
    members: &BTreeMap<NodeId, Profile>,
) -> u32 {
    let nodes = members.len();
    let own = members
        .keys()
        .position(|member| *member == node)
        .unwrap_or(0);
    let first = (shard.0 as usize).checked_rem(nodes).unwrap_or(0);
    let rank = (own + nodes)
        .saturating_sub(first)
        .checked_rem(nodes)
        .unwrap_or(0);
    u32::try_from(rank).unwrap_or(u32::MAX)
}

/// Validates a configuration for a program that knows these `levels`.
pub(crate) fn check(config: &Config, levels: FeatureLevels) -> Result<(), String> {
    let Config {
        cluster,
        shards,
        timing,
        retention,
        replicas,
        feature_level_max,
        ..
    } = config;
    if cluster.is_empty() || cluster.len() > CLUSTER_NAME_BYTES {
        return Err(format!(
            "the cluster's name must have 1 to {CLUSTER_NAME_BYTES} bytes"
        ));
    }
    check_members(config)?;
    if let Some(replicas) = replicas.filter(|replicas| !REPLICAS.contains(replicas)) {
        return Err(format!(
            "the number of replicas must be 1, 3 or 5, not {replicas}"
        ));
    }
    let (first, newest) = (FeatureLevel::FIRST, levels.newest());
    if !(first..=newest).contains(feature_level_max) {
        return Err(format!(
            "the highest feature level must be {first} to {newest}, not {feature_level_max}"
        ));
    }
    if *shards == 0 || *shards > SHARDS_MAX {
        return Err(format!(
            "the number of shards must be 1 to {SHARDS_MAX}, not {shards}"
        ));
    }
    let heartbeats = timing
        .election_min_ms
        .checked_div(timing.heartbeat_ms)
        .unwrap_or(0);
    if heartbeats < 2 || timing.election_max_ms <= timing.election_min_ms {
        return Err(
            "the shortest election timeout must be at least two heartbeats and below the longest"
                .to_owned(),
        );
    }
    if retention.tail_entries < TAIL_ENTRIES_MIN {
        return Err(format!(
            "at least {TAIL_ENTRIES_MIN} entries must be kept behind a snapshot"
        ));
    }
    if retention.snapshot_entries == 0 {
        return Err("snapshots must be at least one entry apart".to_owned());
    }
    Ok(())
}

fn check_members(Config { node, members, .. }: &Config) -> Result<(), String> {
    if !members.contains_key(node) {
        return Err(format!("node {node} is not among the members"));
    }
    if let Some(zero) = members.keys().find(|member| member.0 == 0) {
        return Err(format!("node numbers start at 1, not {zero}"));
    }
    members
        .values()
        .try_for_each(Profile::check)
        .map_err(|error| error.to_string())
}

/// Validates the list of founders. Once there is a catalog, that has the members, and these rules no longer apply.
pub(crate) fn check_founders(Config { members, .. }: &Config) -> Result<(), String> {
    if members.len() > FOUNDERS_MAX {
        return Err(format!(
            "{} founders are too many, at most {FOUNDERS_MAX}; start the others with --join",
            members.len()
        ));
    }
    let mut addresses: Vec<&String> = members.values().map(|profile| &profile.peer).collect();
    addresses.sort_unstable();
    if let Some([address, _]) = addresses.array_windows().find(|[one, other]| one == other) {
        return Err(format!("two members have the address {address}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(nodes: u64) -> BTreeMap<NodeId, Profile> {
        (1..=nodes)
            .map(|n| (NodeId(n), Profile::at(format!("10.0.0.{n}:7401"))))
            .collect()
    }

    fn config() -> Config {
        Config {
            data_dir: "/nowhere".into(),
            cluster: "east".to_owned(),
            node: NodeId(2),
            members: members(3),
            join: Vec::new(),
            found_by_majority: false,
            shards: 16,
            replicas: None,
            feature_level_max: FeatureLevel::NEWEST,
            timing: crate::Timing::default(),
            retention: crate::Retention::default(),
        }
    }

    #[test]
    fn the_cluster_id_covers_exactly_what_nodes_must_agree_on() {
        let id = cluster_id(&config());
        assert_eq!(
            id, "2019a17523af9620f749cc57a70ce7cc",
            "a frozen value: nodes of all versions agree"
        );
        let same = Config {
            node: NodeId(3),
            data_dir: "/else".into(),
            ..config()
        };
        assert_eq!(cluster_id(&same), id);
        let others = [
            Config {
                cluster: "west".to_owned(),
                ..config()
            },
            Config {
                shards: 15,
                ..config()
            },
            Config {
                members: members(4),
                ..config()
            },
        ];
        for other in others {
            assert_ne!(cluster_id(&other), id);
        }
    }

    #[test]
    fn preferred_leaders_are_spread_and_bootstrap_first() {
        let members = members(3);
        let leaders: Vec<_> = (0..6)
            .map(|s| preferred_leader(ShardId(s), &members))
            .collect();
        assert_eq!(leaders, [1, 2, 3, 1, 2, 3].map(|n| Some(NodeId(n))));
        for shard in (0..6).map(ShardId) {
            let ranks: Vec<_> = members
                .keys()
                .map(|node| bootstrap_rank(shard, *node, &members))
                .collect();
            let mut sorted = ranks.clone();
            sorted.sort_unstable();
            assert_eq!(sorted, [0, 1, 2]);
            let first = ranks
                .iter()
                .position(|rank| *rank == 0)
                .and_then(|p| members.keys().nth(p));
            assert_eq!(first.copied(), preferred_leader(shard, &members));
        }
    }

    #[test]
    fn invalid_configurations_are_refused() {
        assert_eq!(check(&config(), FeatureLevels::KNOWN), Ok(()));
        let timing = crate::Timing {
            heartbeat_ms: 100,
            election_min_ms: 150,
            election_max_ms: 300,
        };
        let retention = crate::Retention {
            tail_entries: 10,
            ..crate::Retention::default()
        };
        let wrong = [
            (
                Config {
                    cluster: String::new(),
                    ..config()
                },
                "name",
            ),
            (
                Config {
                    node: NodeId(9),
                    ..config()
                },
                "not among",
            ),
            (
                Config {
                    shards: 0,
                    ..config()
                },
                "shards",
            ),
            (
                Config {
                    shards: 257,
                    ..config()
                },
                "shards",
            ),
            (Config { timing, ..config() }, "election"),
            (
                Config {
                    retention,
                    ..config()
                },
                "behind a snapshot",
            ),
        ];
        for (config, word) in wrong {
            let error = check(&config, FeatureLevels::KNOWN).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
    }

    #[test]
    fn rules_for_founders_apply_only_at_the_founding() {
        let many = Config {
            members: members(8),
            ..config()
        };
        let mut twice = config();
        twice
            .members
            .insert(NodeId(3), Profile::at("10.0.0.1:7401"));
        for (config, word) in [(many, "too many"), (twice, "address")] {
            assert_eq!(check(&config, FeatureLevels::KNOWN), Ok(()));
            assert!(check_founders(&config).unwrap_err().contains(word));
        }
    }
}

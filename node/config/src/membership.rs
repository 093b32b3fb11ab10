//! How a node comes into its cluster, and what it tells the others about itself.

use super::{Config, Member, rule};
use std::collections::BTreeMap;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::NAME_BYTES_MAX;
use weir_raft::catalog::Profile;
use weir_raft::limits::{MEMBERS_MAX, REPLICAS};
use weir_raft::{FeatureLevel, NodeId};

/// A node's place in its cluster. The default is a founder that names no site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipConfig {
    /// Peer addresses of members. With any, an empty data directory joins their cluster and never founds one.
    pub join: Vec<String>,
    /// True if a majority of the founders may found the cluster without an answer from the others.
    pub found_by_majority: bool,
    /// The node's failure domain; empty for none.
    pub zone: String,
    /// The node's region; empty for none.
    pub region: String,
    /// True for an edge node, which carries no replica.
    pub edge: bool,
    /// Replicas per shard in a cluster that it founds: 1, 3 or 5. `None` means 3, or 5 with five founders.
    pub replicas: Option<u32>,
    /// The highest level to which it lets the cluster be raised; `None` for the highest that it knows.
    pub feature_level_max: Option<FeatureLevel>,
}

impl Config {
    /// The founders, or this node alone if it is none. The others tell their sites themselves.
    pub(super) fn profiles(&self) -> BTreeMap<NodeId, Profile> {
        let profile = |(
            node,
            Member {
                client,
                peer,
                admin,
            },
        )| {
            (
                node,
                Profile {
                    client,
                    admin,
                    ..Profile::at(peer)
                },
            )
        };
        let mut profiles: BTreeMap<_, _> =
            self.members.clone().into_iter().map(profile).into_tree();
        if let Some(own) = profiles.get_mut(&self.node) {
            own.zone.clone_from(&self.membership.zone);
            own.region.clone_from(&self.membership.region);
            own.edge = self.membership.edge;
        }
        profiles
    }

    pub(super) fn check_membership(&self) -> Result<(), (String, String)> {
        let MembershipConfig {
            join,
            found_by_majority: _,
            zone,
            region,
            edge: _,
            replicas,
            feature_level_max,
        } = &self.membership;
        rule(self.node.0 > 0, "node.id", || "must be at least 1".into())?;
        rule(join.len() <= MEMBERS_MAX, "cluster.join", || {
            format!(
                "must be at most {MEMBERS_MAX} addresses, has {}",
                join.len()
            )
        })?;
        rule(self.members.len() <= MEMBERS_MAX, "cluster.member", || {
            format!(
                "must be at most {MEMBERS_MAX} members, has {}",
                self.members.len()
            )
        })?;
        for (key, place) in [("node.zone", zone), ("node.region", region)] {
            check_place(place).map_err(|rule| (key.to_owned(), rule))?;
        }
        if let Some(replicas) = replicas {
            rule(REPLICAS.contains(replicas), "cluster.replicas", || {
                format!("must be 1, 3 or 5, is {replicas}")
            })?;
        }
        let (level, newest) = (
            feature_level_max.unwrap_or(FeatureLevel::NEWEST),
            FeatureLevel::NEWEST,
        );
        rule(level <= newest, "cluster.feature_level_max", || {
            format!("must be at most {newest}, is {level}")
        })
    }
}

/// Checks the name of a zone or region, which may be empty. The error is the rule that it breaks.
fn check_place(place: &str) -> Result<(), String> {
    if place.len() > NAME_BYTES_MAX {
        Err(format!(
            "must be at most {NAME_BYTES_MAX} bytes, has {}",
            place.len()
        ))
    } else if place.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(())
    } else {
        Err(format!(
            "must be printable ASCII without spaces, is {place:?}"
        ))
    }
}

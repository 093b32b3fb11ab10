//! The rules that hold only for a node that founds a cluster. Afterwards the catalog has the members.

use super::{Config, rule};
use std::collections::BTreeSet;
use weir_proto::address::bracketed;
use weir_raft::Contents;

/// Allowed numbers of founders. An even one would tolerate no more failures than one node fewer.
const MEMBER_COUNTS: [usize; 3] = [1, 3, 5];

/// What a configuration is read for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To run a node.
    Serve,
    /// To write the directory of a restored or recovered cluster, whose only member is this node.
    Restore,
}

impl Purpose {
    /// True if the members are those of `cluster.member`, unless the node joins.
    pub(super) fn may_found(self, contents: &Contents) -> bool {
        self == Purpose::Serve && matches!(contents, Contents::Empty | Contents::NoCatalog)
    }
}

/// Checks the list of founders.
pub(super) fn check(config: &Config) -> Result<(), (String, String)> {
    let count = config.members.len();
    rule(MEMBER_COUNTS.contains(&count), "cluster.member", || {
        format!(
            "must be 1, 3 or 5 members, has {count}; it lists the nodes that found a cluster, so leave it as it was at the \
             founding, and start any other node with --join"
        )
    })?;
    let mut seen = BTreeSet::new();
    for (id, member) in &config.members {
        for (kind, address) in member.iter() {
            let key = format!("cluster.member[id={id}].{kind}");
            rule(seen.insert(address), &key, || {
                format!("{address:?} is used twice")
            })?;
        }
    }
    Ok(())
}

/// Refuses an edge node that would be its cluster's only member.
pub(super) fn check_edge(config: &Config, contents: &Contents) -> Result<(), (String, String)> {
    let members = contents
        .catalog()
        .map_or(config.members.len(), |catalog| catalog.joined().count());
    let has_others = members > 1 || !config.membership.join.is_empty();
    rule(!config.membership.edge || has_others, "node.edge", || {
        "needs cluster.join: a node without replicas cannot be a cluster by itself; add --join, or leave out --edge".into()
    })
}

/// Founders recognise each other by all their peer addresses, so one that `advertises` another than is `listed` meets none.
pub(super) fn warn_of_other_peer(advertises: &str, listed: &str, warn: &mut dyn FnMut(String)) {
    if !advertises.is_empty() && bracketed(advertises) != bracketed(listed) {
        warn(format!(
            "node.peer is {advertises:?}, but cluster.member has {listed:?}; the other founders accept this node only if \
             they list {advertises:?}"
        ));
    }
}

//! Targets whose pool is not stored composed, and so is in another shard than its composed spelling.
//!
//! Only programs that knew nothing of spellings began such pools. They are listed when the catalog is created: until then
//! every node has every shard to look in.

use crate::shards::Shards;
use crate::shards::error::not_leader;
use std::collections::BTreeSet;
use weir_admission::lean::IntoTree as _;
use weir_admission::{State, TargetName, pool_of};
use weir_proto::error::WireError;
use weir_proto::spelling::Spellings;

/// The targets of the pools that are not stored composed, in all their spellings, from a node that has every shard.
///
/// # Errors
/// `NOT_LEADER` if the node has just started and cannot tell yet what is stored.
pub(crate) fn verbatim_targets(shards: &Shards) -> Result<BTreeSet<String>, WireError> {
    let mut verbatim = Verbatim::default();
    for group in shards.groups().all() {
        if !group.has_caught_up() {
            return Err(not_leader(None, shards));
        }
        group.peek(|state| verbatim.add(state));
    }
    Ok(verbatim.into_targets())
}

/// Collects the result of [`verbatim_targets`] from one shard after the other.
#[derive(Default)]
pub(crate) struct Verbatim {
    /// Targets whose pool has several spellings, each after the composed one.
    accented: Vec<(String, String)>,
    pools: BTreeSet<String>,
}

impl Verbatim {
    pub(crate) fn add(&mut self, state: &State) {
        for name in state.target_names() {
            let Some(pool) = Spellings::of(pool_of(name)) else {
                continue;
            };
            if pool.given != pool.composed {
                self.pools.insert(pool.composed.clone());
            }
            self.accented.push((pool.composed, name.to_string()));
        }
    }

    pub(crate) fn into_targets(mut self) -> BTreeSet<String> {
        self.accented.retain(|(pool, _)| self.pools.contains(pool));
        self.accented.into_iter().map(|(_, name)| name).into_tree()
    }
}

/// The name that a target has or would get, if its pool is among the `listed`.
pub(super) fn find(listed: &BTreeSet<String>, spellings: &Spellings<'_>) -> Option<TargetName> {
    let valid = |text: &str| TargetName::new(text).ok();
    if let Some(stored) = spellings.iter().find(|it| listed.contains(*it)) {
        return valid(stored);
    }
    let has_pool = |name: &TargetName| {
        listed
            .iter()
            .any(|it| it.split('/').next() == Some(pool_of(name)))
    };
    [&spellings.composed, &spellings.decomposed]
        .into_iter()
        .filter_map(|it| valid(it))
        .find(has_pool)
}

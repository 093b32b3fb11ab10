//! Reads many targets from the pages of the cluster's list, which is much cheaper than a request for each.

use super::Cluster;
use crate::limits::{APPLY_LISTED_PER_TARGET, APPLY_LISTS_FROM};
use std::collections::BTreeMap;
use weir_admission::lean::IntoTree as _;
use weir_proto::v1 as wire;

/// What the cluster's list says of some wanted targets.
pub struct Listing {
    wanted: BTreeMap<String, Option<Box<wire::Target>>>,
    is_complete: bool,
}

/// What a [`Listing`] says of one target.
pub(super) enum Listed {
    /// The target exists.
    Found(Box<wire::Target>),
    /// The target does not exist.
    Absent,
    /// The target has to be read singly.
    Unknown,
}

impl Listing {
    /// Looks for the targets with these `names`, if they are enough to be worth it.
    pub(super) async fn read(cluster: &impl Cluster, names: Vec<String>) -> Listing {
        let count = names.len();
        let mut listing = Listing {
            wanted: names.into_iter().map(|name| (name, None)).into_tree(),
            is_complete: false,
        };
        if count >= APPLY_LISTS_FROM {
            let most = count.saturating_mul(APPLY_LISTED_PER_TARGET);
            cluster.list(&mut listing, most).await;
        }
        listing
    }

    /// Keeps those `targets` of a page that are wanted.
    pub fn add(&mut self, targets: Vec<wire::Target>) {
        for target in targets {
            if let Some(found) = self.wanted.get_mut(&target.name) {
                *found = Some(Box::new(target));
            }
        }
    }

    /// Notes that every target of the cluster has been added: no shard is missing, and none is hidden from the caller.
    pub fn complete(&mut self) {
        self.is_complete = true;
    }

    /// Takes out what is known of a wanted target.
    pub(super) fn take(&mut self, name: &str) -> Listed {
        match self.wanted.remove(name) {
            Some(Some(target)) => Listed::Found(target),
            // Any other name may be stored in another spelling, which only a node can look up.
            Some(None) if self.is_complete && name.is_ascii() => Listed::Absent,
            Some(None) | None => Listed::Unknown,
        }
    }
}

impl Listed {
    /// The target with this `name`, which is read if need be. One that does not exist is the default message.
    pub(super) async fn or_get<C: Cluster>(
        self,
        cluster: &C,
        name: &str,
    ) -> Result<wire::Target, C::Error> {
        match self {
            Listed::Found(target) => Ok(*target),
            Listed::Absent => Ok(wire::Target::default()),
            Listed::Unknown => Ok(cluster.get(name).await?.unwrap_or_default()),
        }
    }
}

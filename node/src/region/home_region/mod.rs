//! Keeps the home region of each shard where its policies or its callers are. The shard's leader applies the [`rule`] and
//! writes the result to the catalog; placement then moves the leadership.

mod rule;

use self::rule::{Challenger, Round, by_policies};
use crate::limits::HOME_ROUND;
use crate::shards::{CallsByRegion, Demand};
use futures::future::join_all;
use std::collections::BTreeMap;
use weir_admission::{RegionName, State, pool_of};
use weir_raft::catalog::{Audit, Catalog, Chosen, GroupId, Home};
use weir_raft::{Group, Groups, NodeId};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::homes";

/// Reviews the home regions of the shards that this node leads, for ever.
pub(crate) async fn keep(groups: Groups, demand: Demand) {
    let node = groups.identity().node;
    let choosers = groups.all().map(|group| HomeChooser {
        groups: &groups,
        group,
        node,
        challenger: Challenger::default(),
    });
    join_all(choosers.map(|chooser| chooser.run(&demand))).await;
}

/// Keeps the home region of one shard.
struct HomeChooser<'a> {
    groups: &'a Groups,
    group: &'a Group,
    node: NodeId,
    challenger: Challenger,
}

impl HomeChooser<'_> {
    async fn run(mut self, demand: &Demand) {
        loop {
            tokio::time::sleep(HOME_ROUND).await;
            let calls = demand.take(self.group.shard());
            if self.group.leadership().borrow().leader == Some(self.node) {
                self.review(calls).await;
            } else {
                self.challenger = Challenger::default();
            }
        }
    }

    /// Ends a round; `None` if it could not be judged.
    async fn review(&mut self, counted: CallsByRegion) -> Option<()> {
        let named = self.group.read(named_home).await.ok()?;
        let catalog = self.groups.catalog().get()?;
        let home = catalog.placement(self.id())?.home.as_ref();
        let here = catalog.members.get(&self.node)?.profile.region.as_str();
        let mut calls = BTreeMap::new();
        for (region, count) in &counted {
            // Workers that name no region may be anywhere, and are a reason to stay.
            *calls
                .entry(region.as_ref().map_or(here, RegionName::as_str))
                .or_default() += count;
        }
        let leaders = catalog.members.values().filter(|it| it.takes_replicas());
        let regions = leaders
            .map(|it| it.profile.region.as_str())
            .filter(|it| !it.is_empty())
            .collect();
        let wanted = self.challenger.decide(Round {
            home,
            named,
            here,
            regions,
            calls,
        });
        if wanted.as_ref() != home {
            self.replace(home, wanted.as_ref()).await;
        }
        Some(())
    }

    /// Sets the home region, unless someone else has done so since it was `seen`.
    async fn replace(&self, seen: Option<&Home>, wanted: Option<&Home>) {
        let edit = |catalog: &mut Catalog| {
            let unchanged = catalog
                .placement_mut(self.id())
                .filter(|it| it.home.as_ref() == seen);
            unchanged.ok_or(())?.home = wanted.cloned();
            let what = format!("home of {}", self.id());
            Ok(Some(Audit::by_node(
                self.node,
                what,
                describe(seen),
                describe(wanted),
            )))
        };
        let (shard, home) = (self.group.shard().0, describe(wanted));
        match self.groups.catalog().update(edit).await {
            Ok(Ok(_)) => tracing::info!(target: LOG, shard, home, "the shard's home has changed"),
            Ok(Err(())) => {}
            Err(error) => {
                tracing::warn!(target: LOG, shard, home, %error, "cannot change the shard's home")
            }
        }
    }

    fn id(&self) -> GroupId {
        GroupId::Shard(self.group.shard())
    }
}

fn named_home(state: &State) -> Option<Home> {
    by_policies(state.target_names().filter_map(|target| {
        let region = state.policy(target)?.home.as_ref()?;
        Some((pool_of(target), region.as_str()))
    }))
}

fn describe(home: Option<&Home>) -> String {
    home.map_or_else(
        String::new,
        |Home {
             place,
             pool,
             chosen,
         }| match chosen {
            Chosen::Demand => format!("{place}, by demand"),
            Chosen::Policy => format!("{place}, by a policy of {pool}"),
            Chosen::Operator => format!("{place}, by an operator"),
        },
    )
}

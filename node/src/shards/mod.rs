//! The shards of this node: [`Shards`] submits operations to them and reads their state.
//!
//! Every part that changes a shard goes through here, whether it serves a worker, a branch or an operator. A shard's
//! [batcher](batch) puts many operations into one log entry. When the entry is committed, `counted` gives it to the usage
//! history, to the metrics and to the `recording` for replays. A submission that gets no outcome becomes an `error` of the API.
//!
//! [`Shards`] also carries what a node keeps beside the replicated state: the `demand` of each region, the targets that have
//! lately drawn a 429 (`throttles`), and the `profiles` by which it parses the responses of providers. `liveness` tells
//! whether a shard that does not answer is slow or lost, `bookings` warns of prices that are guesses, and `refusals` has each
//! tenant's last rejection. `unknown_upstreams` warns of names that a policy lacks, and `slowness` remembers slow commits for those who
//! wait for the next.

pub mod batch;
mod bookings;
mod counted;
mod demand;
pub(crate) mod error;
mod liveness;
mod profiles;
mod recording;
mod refusals;
mod slowness;
mod throttles;
mod unknown_upstreams;

pub use self::profiles::LoadedProfiles;
pub use self::recording::Recordings;

pub(crate) use self::demand::{CallsByRegion, Demand};
pub(crate) use self::refusals::Refusals;
pub(crate) use self::slowness::RecentSlowness;

use self::bookings::Bookings;
pub(crate) use self::bookings::Course;
use self::counted::Counted;
use self::liveness::Liveness;
use self::throttles::Throttles;
use self::unknown_upstreams::CheckedLists;
use crate::access::Access;
use crate::overload::Overload;
use crate::shards::batch::{Accepted, Batcher, Completion, Refused, SubmitError};
use crate::telemetry::metrics::Metrics;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use tokio::time::Instant;
use weir_admission::lean::Tree as _;
use weir_admission::{
    DimensionName, Operation, Outcome, ShardId, Stamp, State, TargetName, shard_of,
};
use weir_history::Recorder;
use weir_raft::catalog::Profile;
use weir_raft::disk::Room;
use weir_raft::{Group, Groups, Identity, NodeId};

/// Every shard of this node with its batcher. Cheap to clone.
#[derive(Clone)]
pub struct Shards {
    access: Access,
    groups: Groups,
    batchers: Arc<BTreeMap<ShardId, Batcher>>,
    bookings: Bookings,
    demand: Demand,
    overload: Overload,
    profiles: LoadedProfiles,
    recordings: Recordings,
    refusals: Arc<BTreeMap<ShardId, Refusals>>,
    liveness: Liveness,
    throttles: Throttles,
    checked_lists: CheckedLists,
}

impl Shards {
    /// Starts a batcher on the thread of each group. Decisions are counted by `recorder` and kept in `recordings`, and
    /// responses are parsed by `profiles`.
    pub fn start(
        groups: Groups,
        metrics: &Metrics,
        recorder: &Recorder,
        recordings: Recordings,
        profiles: LoadedProfiles,
    ) -> Shards {
        recorder.follow_bookings(&groups);
        let bookings = Bookings::new(metrics.bookings());
        let refusals = groups
            .all()
            .map(|it| (it.shard(), Refusals::new(it.leadership())));
        let refusals = Arc::new(BTreeMap::of(refusals));
        let batchers = groups
            .all()
            .map(|group| {
                let bookings = bookings.clone();
                group.on_own_entry(move |_, state| bookings.note(state.bookings()));
                let counted = Counted {
                    group: group.clone(),
                    recorder: recorder.clone(),
                    estimates: metrics.estimates(),
                    prepaid: Arc::new(metrics.prepaid()),
                    recordings: recordings.clone(),
                    refusals: refusals.get(&group.shard()).cloned(),
                };
                let thread =
                    (groups.host().threads).of_shard(group.shard(), groups.identity().shards);
                (
                    group.shard(),
                    Batcher::start_on(&thread, counted, metrics.batch()),
                )
            })
            .collect();
        let (threads, shards) = (&groups.host().threads, groups.identity().shards);
        Shards {
            access: Access::new(groups.clone()),
            overload: Overload::start(threads, shards, metrics.overload()),
            groups,
            batchers: Arc::new(batchers),
            bookings,
            demand: Demand::default(),
            profiles,
            recordings,
            refusals,
            liveness: Liveness::default(),
            throttles: Throttles::default(),
            checked_lists: CheckedLists::default(),
        }
    }

    /// The identity of this node and its cluster.
    pub fn identity(&self) -> &Identity {
        self.groups.identity()
    }

    /// The access control for these shards.
    pub(crate) fn access(&self) -> &Access {
        &self.access
    }

    /// The overload control of this node.
    pub(crate) fn overload(&self) -> &Overload {
        &self.overload
    }

    /// The Raft groups of this node.
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    /// The group of a shard, if this node has a replica of it.
    pub fn replica(&self, shard: ShardId) -> Option<&Group> {
        self.groups.group(shard).filter(|group| group.is_replica())
    }

    /// Every node that is in the cluster now, with its addresses.
    pub fn members(&self) -> BTreeMap<NodeId, Profile> {
        self.groups.members()
    }

    /// The warnings about what this node books as a leader.
    pub(crate) fn bookings(&self) -> &Bookings {
        &self.bookings
    }

    /// Where the calls come from that this node admits.
    pub(crate) fn demand(&self) -> &Demand {
        &self.demand
    }

    /// The targets that have lately drawn a 429 while this node led them.
    pub(crate) fn throttles(&self) -> &Throttles {
        &self.throttles
    }

    /// The profiles by which this node parses responses.
    pub(crate) fn profiles(&self) -> &LoadedProfiles {
        &self.profiles
    }

    /// The recent calls of the targets that this node leads.
    pub(crate) fn recordings(&self) -> &Recordings {
        &self.recordings
    }

    /// The tenants' last refusals in a shard, while this node leads it; `None` if there is no such shard.
    pub(crate) fn refusals(&self, shard: ShardId) -> Option<&Refusals> {
        self.refusals.get(&shard)
    }

    /// The shard that serves a target.
    pub fn shard_of(&self, target: &TargetName) -> ShardId {
        shard_of(target, self.identity().shards)
    }

    /// The cluster time of a shard, see [`Group::now`].
    pub fn now(&self, shard: ShardId) -> Stamp {
        let group = self.groups().group(shard);
        group.map_or_else(Stamp::default, |group| group.now())
    }

    /// The dimensions of a target's policy in this node's replica; empty without a policy.
    pub fn dimensions(&self, target: &TargetName) -> BTreeSet<DimensionName> {
        let group = self.groups().group(self.shard_of(target));
        let of_policy = |state: &State| state.dimensions(target).cloned().collect();
        let dimensions = group.map(|group| group.peek(of_policy));
        dimensions.unwrap_or_default()
    }

    /// Submits operations of one shard, and resolves to their outcomes. If all of them free capacity, they also wait
    /// for room in the queue: see [`Batcher::accept`].
    pub fn submit(
        &self,
        shard: ShardId,
        operations: Vec<Operation>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'static, Result<Vec<Outcome>, SubmitError>> {
        let accepted = self.accept(shard, operations, deadline);
        Box::pin(async {
            let decided = accepted?.await?.into_iter();
            Ok(decided.map(|(_, outcome)| outcome).collect())
        })
    }

    /// Like [`Shards::submit`], but tells at once if the operations are refused, and returns them with their outcomes.
    pub(crate) fn accept(
        &self,
        shard: ShardId,
        operations: Vec<Operation>,
        deadline: Option<Instant>,
    ) -> Result<Accepted, SubmitError> {
        self.check_space(shard)?;
        match self.batchers.get(&shard) {
            Some(batcher) => batcher.accept(operations, deadline),
            None => Err(SubmitError::NotLeader { leader: None }),
        }
    }

    /// Submits operations of one shard without waiting. They enter the log in the order of the calls. Refused
    /// operations are returned.
    pub fn enqueue(
        &self,
        shard: ShardId,
        operations: Vec<Operation>,
        deadline: Option<Instant>,
    ) -> Result<Completion, Refused> {
        if let Err(error) = self.check_space(shard) {
            return Err(Refused { error, operations });
        }
        match self.batchers.get(&shard) {
            Some(batcher) => batcher.try_submit(operations, deadline),
            None => Err(Refused {
                error: SubmitError::NotLeader { leader: None },
                operations,
            }),
        }
    }

    /// Sends callers elsewhere while the disk is full or hangs, even if no other node has taken the shard yet.
    fn check_space(&self, shard: ShardId) -> Result<(), SubmitError> {
        if self.groups.space().get().fault().is_none() {
            return Ok(());
        }
        let leader = self.groups.group(shard).and_then(|it| it.route().leader);
        Err(SubmitError::NotLeader { leader })
    }

    /// Reads a shard that this node leads. Linearizable: sees everything answered before the call.
    pub async fn read<R>(
        &self,
        shard: ShardId,
        f: impl FnOnce(&State) -> R,
    ) -> Result<R, SubmitError> {
        if self.groups.space().get().room() == Room::Exhausted {
            // The group may be waiting for its log.
            self.check_space(shard)?;
        }
        match self.groups.group(shard) {
            Some(group) => Ok(group.read(f).await?),
            None => Err(SubmitError::NotLeader { leader: None }),
        }
    }

    /// The client address of a node.
    pub fn client_address(&self, node: NodeId) -> Option<String> {
        match self.groups.catalog().get() {
            // Every redirect comes here, so the other members are not copied.
            Some(catalog) => Some(
                catalog
                    .joined()
                    .find(|(id, _)| *id == node)?
                    .1
                    .profile
                    .client
                    .clone(),
            ),
            None => Some(self.members().remove(&node)?.client),
        }
    }

    /// The number of queued operations per shard.
    pub fn queue_depths(&self) -> impl Iterator<Item = (ShardId, usize)> {
        self.batchers
            .iter()
            .map(|(shard, batcher)| (*shard, batcher.depth()))
    }

    /// Refuses further operations, and resolves when all accepted ones are answered.
    pub fn drain(&self) -> impl Future<Output = ()> + use<> {
        let batchers = self.batchers.clone();
        for batcher in batchers.values() {
            batcher.close();
        }
        async move {
            for batcher in batchers.values() {
                batcher.drained().await;
            }
        }
    }
}

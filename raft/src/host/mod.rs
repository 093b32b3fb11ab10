//! What a node runs on: disk, clocks, randomness, threads and network.
//!
//! A node gets one [`Host`] when it starts, and reaches the machine in no other way; the `clippy.toml` of this crate and
//! of the node see to that. So the same code runs on [a real machine](Host::real) and in a simulation. Timeouts use
//! tokio's timer, which a simulation owns by owning the runtime.
//!
//! | part | on a real machine | in a simulation |
//! |---|---|---|
//! | [`Host::disk`] | files | memory, with synced and unsynced parts |
//! | [`Host::clock`], [`Host::wall`] | the raw monotonic clock and the wall clock | clocks that drift and jump |
//! | [`Host::random`], also for openraft | seeded by the system | seeded by the run |
//! | [`Host::threads`] | a [`ThreadPool`] for shards and clients, and others for what blocks | none: tasks that a [`Scheduler`] delays |
//! | [`Host::connector`] | TCP | a simulated network |
//!
//! With all of these in its hands, a simulation repeats a failure from its seed. [`HostRuntime`] puts openraft on the same
//! host, and an [`Observer`] lets a test see every entry that a replica applies.

mod clock;
mod observer;
mod pool;
mod random;
mod runtime;
mod threads;

pub use clock::{Clock, MonotonicClock, WallClock};
pub use observer::{AppliedEntry, Observer};
pub use pool::{Spawner, Spawners, ThreadPlan, ThreadPool};
pub use random::Random;
pub use runtime::HostRuntime;
pub use threads::{Scheduler, SchedulerWait, Threads, Work, runtime_builder};

use crate::storage::disk::{Disk, RealDisk};
use crate::{FeatureLevels, NodeId};
use std::sync::Arc;
use tonic::transport::{Channel, Endpoint};

/// Creates the channel to another node. It must not dial before the first request.
///
/// With TLS, whoever answers must prove to be the given node, or any node if none is given.
pub type Connector = Arc<dyn Fn(Endpoint, Option<NodeId>) -> Channel + Send + Sync>;

/// An extension of a request: its connection has this node's certificate. Absent in plain text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Certified(pub NodeId);

/// A node's machine. Cheap to clone.
#[derive(Clone)]
pub struct Host {
    /// Holds log, snapshots and identity.
    pub disk: Arc<dyn Disk>,
    /// The source of cluster time.
    pub clock: Arc<dyn Clock>,
    /// Dates the usage history and tells when tokens expire. No replicated decision depends on it.
    pub wall: WallClock,
    /// The source of secrets, ids and election timeouts.
    pub random: Random,
    /// Runs what blocks, and says where shards and the connections of clients run.
    pub threads: Threads,
    /// Reaches other nodes.
    pub connector: Connector,
    /// Sees every entry that the node applies.
    pub observer: Option<Arc<dyn Observer>>,
    /// The feature levels that the node's program knows. Only tests have others than [`FeatureLevels::KNOWN`].
    pub levels: FeatureLevels,
}

impl Host {
    /// This machine.
    #[expect(clippy::disallowed_methods, reason = "this is the real host")]
    pub fn real() -> Host {
        Host {
            disk: Arc::new(RealDisk),
            clock: Arc::new(MonotonicClock::new()),
            wall: Arc::new(clock::system_time),
            random: Random::system(),
            threads: Threads::Real,
            connector: Arc::new(|endpoint, _| endpoint.connect_lazy()),
            observer: None,
            levels: FeatureLevels::KNOWN,
        }
    }
}

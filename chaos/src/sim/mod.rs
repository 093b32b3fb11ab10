//! The unchanged node on simulated machines, for [turmoil] tests. Begin at [`Cluster`].

mod cluster;
mod hardware;
pub(crate) mod names;
mod net;
mod process;

pub use cluster::{Cluster, ClusterOptions, Observers};
pub use hardware::{Conditions, Effects, Hardware};
pub use net::connector;
pub use process::Exit;
pub use weir_raft::NodeId;
pub use weir_raft::disk::sim::{Fault as DiskFault, SimDisk};

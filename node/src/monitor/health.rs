//! Readiness of the node, for load balancers and probes.

use crate::admin::cluster::summary::is_shut_out;
use crate::frontend::envoy;
use crate::limits::LEADERLESS_MAX;
use crate::shards::Shards;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep_until};
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use weir_admission::ShardId;
use weir_raft::{Leadership, NodeId};
use weir_text::plural::{counted, named};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::health";

/// The gRPC service whose health status reflects readiness.
pub const ADMISSION_SERVICE: &str = "weir.v1.AdmissionService";

/// Whether this node should get traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Every shard has a known leader.
    Ready,
    /// The listed shards have no known leader.
    Leaderless(Vec<ShardId>),
    /// Too many peers refuse this node for it to be part of a quorum. What it knows about leaders is unreliable.
    ShutOut(BTreeSet<NodeId>),
    /// No peer can connect to this node, so it gets no entries and no shards.
    Unreachable,
    /// The node takes no requests while its disk has this [fault](weir_raft::disk::SpaceReport::fault).
    Disk(&'static str),
    /// The node is stopping.
    Stopping,
}

impl Readiness {
    /// True if calls can be decided for at least one of the cluster's `shards`. A load balancer should keep such a node:
    /// a shard without a leader has none on any node, so dropping them all would cut off the shards that work.
    pub(crate) fn serves_any(&self, shards: u32) -> bool {
        match self {
            Readiness::Ready => true,
            // None are listed before the first look at the shards.
            Readiness::Leaderless(leaderless) => (1..shards as usize).contains(&leaderless.len()),
            Readiness::ShutOut(_)
            | Readiness::Unreachable
            | Readiness::Disk(_)
            | Readiness::Stopping => false,
        }
    }
}

impl std::fmt::Display for Readiness {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Readiness::Ready => f.write_str("ready"),
            Readiness::Leaderless(shards) => {
                let count = counted(shards.len(), "shard");
                write!(f, "no leader known for {count}:")?;
                shards
                    .iter()
                    .take(16)
                    .try_for_each(|shard| write!(f, " {}", shard.0))?;
                if shards.len() > 16 {
                    f.write_str(" ...")
                } else {
                    Ok(())
                }
            }
            Readiness::ShutOut(peers) => {
                let peers: Vec<&NodeId> = peers.iter().collect();
                write!(
                    f,
                    "refused by {}: one side lost its data directory, or is configured for another cluster; \
                     check the volumes of both before you empty any",
                    named("node", &peers)
                )
            }
            Readiness::Unreachable => f.write_str(
                "no peer can connect to this node: open its peer address in the firewall, or correct node.peer or listen.peer, \
                 or renew its certificate if that has expired",
            ),
            Readiness::Disk(fault) => write!(f, "the disk {fault}"),
            Readiness::Stopping => f.write_str("stopping"),
        }
    }
}

/// Tracks the leaders of all shards and reports readiness.
#[derive(Clone)]
pub struct Health {
    /// Locked from a change of the readiness until all of it is reported, so that no earlier report follows that of the stop.
    reporter: Arc<Mutex<HealthReporter>>,
    readiness: Arc<watch::Sender<Readiness>>,
}

impl Health {
    /// The health of a node that has just started: alive, but not ready.
    pub async fn new(reporter: HealthReporter) -> Health {
        reporter
            .set_service_status("", ServingStatus::Serving)
            .await;
        reporter
            .set_service_status(ADMISSION_SERVICE, ServingStatus::NotServing)
            .await;
        reporter
            .set_service_status(envoy::SERVICE, ServingStatus::NotServing)
            .await;
        let (readiness, _) = watch::channel(Readiness::Leaderless(Vec::new()));
        Health {
            reporter: Arc::new(Mutex::new(reporter)),
            readiness: Arc::new(readiness),
        }
    }

    /// The current readiness, with change notifications.
    pub fn readiness(&self) -> watch::Receiver<Readiness> {
        self.readiness.subscribe()
    }

    /// Reports from now on that the node is stopping.
    pub async fn stopping(&self) {
        self.readiness.send_replace(Readiness::Stopping);
        let reporter = self.reporter.lock().await;
        for service in [ADMISSION_SERVICE, envoy::SERVICE, ""] {
            report(&reporter, service, false).await;
        }
    }

    /// Tracks the shards' leaders, and the peers that refuse this node, until the groups end.
    pub async fn follow(self, shards: Shards) {
        let own = shards.identity().node;
        let mut catalog = shards.groups().catalog().watch();
        let mut refusing = shards.groups().refused_by();
        let mut reachability = shards.groups().reachability();
        let mut space = shards.groups().space().watch();
        let groups = shards.groups().all();
        let mut watched: Vec<Watched> = groups
            .map(|group| Watched::new(group.shard(), group.leadership()))
            .collect();
        loop {
            for shard in &mut watched {
                shard.update(own, Instant::now());
            }
            let leaderless: Vec<ShardId> = watched
                .iter()
                .filter(|watched| watched.known.leader.is_none())
                .map(|watched| watched.shard)
                .collect();
            let members = shards.members().len();
            let refused_by = refusing.borrow_and_update().clone();
            let disk_fault = space.borrow_and_update().fault();
            // An edge node and a leader serve their callers over connections that they open themselves.
            let is_unreachable = reachability.borrow_and_update().is_unreachable
                && shards.members().get(&own).is_some_and(|it| !it.edge)
                && watched.iter().all(|it| it.known.leader != Some(own));
            self.update(
                shards.identity().shards,
                if is_shut_out(refused_by.len(), members) {
                    Readiness::ShutOut(refused_by)
                } else if is_unreachable {
                    Readiness::Unreachable
                } else if let Some(fault) = disk_fault {
                    Readiness::Disk(fault)
                } else if leaderless.is_empty() {
                    Readiness::Ready
                } else {
                    Readiness::Leaderless(leaderless)
                },
            )
            .await;
            if watched.is_empty() {
                return;
            }
            let warn_at = watched.iter().filter_map(|watched| watched.warn_at).min();
            let changes = watched
                .iter_mut()
                .map(|watched| Box::pin(watched.leadership.changed()));
            let changed = tokio::select! {
                (changed, _, _) = futures::future::select_all(changes) => changed,
                changed = refusing.changed() => changed,
                changed = reachability.changed() => changed,
                changed = space.changed() => changed,
                changed = catalog.changed() => changed,
                () = sleep_until(warn_at.unwrap_or_else(Instant::now)), if warn_at.is_some() => Ok(()),
            };
            if changed.is_err() {
                return;
            }
        }
    }

    async fn update(&self, shards: u32, next: Readiness) {
        let (is_ready, serves_any) = (next == Readiness::Ready, next.serves_any(shards));
        let reporter = self.reporter.lock().await;
        let changed = self.readiness.send_if_modified(|now| {
            if *now == Readiness::Stopping || *now == next {
                return false;
            }
            *now = next;
            true
        });
        if changed {
            report(&reporter, ADMISSION_SERVICE, is_ready).await;
            report(&reporter, envoy::SERVICE, serves_any).await;
        }
    }
}

async fn report(reporter: &HealthReporter, service: &str, serves: bool) {
    let status = if serves {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    };
    reporter.set_service_status(service, status).await;
}

/// A shard whose leader is followed.
struct Watched {
    shard: ShardId,
    leadership: watch::Receiver<Leadership>,
    known: Leadership,
    /// When to warn that no leader has followed the last one.
    warn_at: Option<Instant>,
}

impl Watched {
    fn new(shard: ShardId, leadership: watch::Receiver<Leadership>) -> Watched {
        Watched {
            shard,
            leadership,
            known: Leadership::default(),
            warn_at: None,
        }
    }

    /// Reads the current leader and logs changes. Leaders are also missing for a moment when a leadership is moved as
    /// planned, so only a longer absence is a warning.
    fn update(&mut self, own: NodeId, now: Instant) {
        let last = std::mem::replace(&mut self.known, *self.leadership.borrow_and_update());
        let (shard, term) = (self.shard.0, self.known.term);
        if self.known.leader != last.leader {
            let missing = self.known.leader.is_none();
            self.warn_at = missing.then(|| now + LEADERLESS_MAX);
            log_leader(self.shard, own, self.known);
        }
        if self.warn_at.is_some_and(|warn_at| warn_at <= now) {
            self.warn_at = None;
            tracing::warn!(target: LOG, shard, term, "still no leader known for the shard");
        }
    }
}

fn log_leader(shard: ShardId, own: NodeId, now: Leadership) {
    let (shard, term) = (shard.0, now.term);
    match now.leader {
        Some(leader) if leader == own => {
            tracing::info!(target: LOG, shard, term, "this node leads the shard")
        }
        Some(leader) => tracing::info!(
            target: LOG,
            shard,
            term,
            leader = leader.0,
            "another node leads the shard"
        ),
        None => tracing::info!(target: LOG, shard, term, "no leader known for the shard"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic_health::pb::health_server::Health as _;
    use tonic_health::pb::{HealthCheckRequest, health_check_response};
    use tonic_health::server::HealthService;

    /// A task yields when its budget of 128 steps is spent, so each round interrupts the update at another step.
    #[tokio::test]
    async fn no_service_serves_again_once_the_node_stops() {
        for spent in 0..=128 {
            let reporter = HealthReporter::new();
            let checked = HealthService::from_health_reporter(reporter.clone());
            let health = Health::new(reporter).await;
            let follower = health.clone();
            let update = tokio::spawn(async move {
                for _ in 0..spent {
                    tokio::task::coop::consume_budget().await;
                }
                follower.update(1, Readiness::Ready).await;
            });
            let stop = tokio::spawn(async move { health.stopping().await });
            tokio::try_join!(update, stop).unwrap();
            for service in [ADMISSION_SERVICE, envoy::SERVICE] {
                let request = tonic::Request::new(HealthCheckRequest {
                    service: service.into(),
                });
                let status = checked.check(request).await.unwrap().get_ref().status();
                let stopped = health_check_response::ServingStatus::NotServing;
                assert_eq!(status, stopped, "{service} after {spent} steps");
            }
        }
    }

    #[test]
    fn only_a_lasting_lack_of_a_leader_is_a_warning() {
        let (publish, leadership) = watch::channel(Leadership::default());
        let mut watched = Watched::new(ShardId(0), leadership);
        let start = Instant::now();
        let mut warn_at = |leader: Option<u64>, now: Instant| {
            let leader = leader.map(NodeId);
            publish.send_replace(Leadership { leader, term: 1 });
            watched.update(NodeId(1), now);
            watched.warn_at
        };
        assert_eq!(warn_at(Some(1), start), None);
        let due = start + LEADERLESS_MAX;
        assert_eq!(warn_at(None, start), Some(due));
        assert_eq!(warn_at(Some(2), start), None, "moved");
        assert_eq!(warn_at(None, start), Some(due));
        assert_eq!(warn_at(None, due), None, "warned once");
        assert_eq!(warn_at(None, due), None);
    }

    #[test]
    fn a_node_serves_while_any_shard_has_a_leader() {
        let without = |count: u32| Readiness::Leaderless((0..count).map(ShardId).collect());
        let serves = [0, 1, 3, 4].map(|count| without(count).serves_any(4));
        assert_eq!(serves, [false, true, true, false]);
        assert!(Readiness::Ready.serves_any(1));
        assert!(!Readiness::Disk("hangs").serves_any(4) && !Readiness::Stopping.serves_any(4));
    }

    #[test]
    fn readiness_names_the_reason() {
        let shards = |count: u32| Readiness::Leaderless((0..count).map(ShardId).collect());
        let nodes = |ids: &[u64]| Readiness::ShutOut(ids.iter().copied().map(NodeId).collect());
        assert_eq!(shards(1).to_string(), "no leader known for 1 shard: 0");
        assert_eq!(shards(2).to_string(), "no leader known for 2 shards: 0 1");
        let long = shards(17).to_string();
        assert!(long.ends_with(" 14 15 ..."), "{long}");
        let refused = nodes(&[1, 2]).to_string();
        assert!(refused.starts_with("refused by nodes 1, 2: "), "{refused}");
    }
}

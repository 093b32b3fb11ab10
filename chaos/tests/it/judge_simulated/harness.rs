//! Simulates a healthy run, and has copies of its record judged.

use std::rc::Rc;
use std::time::Duration;
use turmoil::Sim;
use weir_chaos::Cluster;
use weir_chaos::judge::logs::{Entry, Shards};
use weir_chaos::judge::{Check, Finding, Logs};
use weir_chaos::sim::ClusterOptions;

pub(super) const SECOND: Duration = Duration::from_secs(1);
/// The step of the simulation, and the longest way of a message.
pub(super) const TICK: Duration = Duration::from_millis(5);

/// A simulation that has not begun, its cluster, and the logs that this will apply.
pub(super) fn simulation(nodes: u64, shards: u32) -> (Sim<'static>, Cluster, Logs) {
    let mut sim = turmoil::Builder::new()
        .rng_seed(1)
        .tick_duration(TICK)
        .max_message_latency(TICK)
        .simulation_duration(Duration::MAX)
        .tcp_capacity(65_536)
        .build();
    let logs = Logs::default();
    let observed = logs.clone();
    let options = ClusterOptions {
        nodes,
        shards,
        observer: Some(Rc::new(move |node| observed.observer(node))),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::with_options(&mut sim, options);
    (sim, cluster, logs)
}

/// Steps until `end`. Before each step, `script` is told the time in milliseconds.
pub(super) fn play(sim: &mut Sim<'_>, end: Duration, mut script: impl FnMut(&mut Sim<'_>, u128)) {
    while sim.elapsed() < end {
        let now_ms: u128 = sim.elapsed().as_millis();
        script(sim, now_ms);
        sim.step().unwrap();
    }
}

/// Logs with these entries.
pub(super) fn logs_of(shards: &Shards) -> Logs {
    let logs = Logs::default();
    logs.shards().clone_from(shards);
    logs
}

/// The entries of all shards.
pub(super) fn entries(shards: &mut Shards) -> impl Iterator<Item = &mut Entry> {
    shards.values_mut().flat_map(|it| it.entries.values_mut())
}

/// All that one judge is told of a run.
pub(super) trait Judged: Clone {
    fn findings(&self) -> Vec<Finding>;

    /// Fails unless a copy in which something is planted breaks this check.
    #[track_caller]
    fn finds(&self, check: Check, plant: impl FnOnce(&mut Self)) {
        let mut copy = self.clone();
        plant(&mut copy);
        let findings = copy.findings();
        let is_found = findings.iter().any(|it| it.check == check);
        assert!(is_found, "no {check:?} among {findings:#?}");
    }

    /// Fails if such a copy breaks this check.
    #[track_caller]
    fn allows(&self, check: Check, plant: impl FnOnce(&mut Self)) {
        let mut copy = self.clone();
        plant(&mut copy);
        let mut findings = copy.findings();
        findings.retain(|it| it.check == check);
        assert_eq!(findings, []);
    }
}

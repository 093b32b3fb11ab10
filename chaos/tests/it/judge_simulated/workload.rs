//! A healthy run of the usual callers, and the ways to its parts.

use super::harness::{Judged, SECOND, TICK, entries, logs_of, play, simulation};
use std::sync::LazyLock;
use std::time::Duration;
use weir_admission::{GrantId, Operation, Outcome};
use weir_chaos::judge::logs::{Entry, Log, Shards};
use weir_chaos::judge::{Finding, simulated};
use weir_chaos::workload::{Record, Setting, Workload};
use weir_client::Mode;
use weir_kit::history::{Arrival, RecordedCall};

pub(super) const HEALED_US: u64 = 40_000_000;

#[derive(Clone)]
pub(super) struct Run {
    pub(super) setting: Setting,
    pub(super) record: Record,
    pub(super) shards: Shards,
}

pub(super) static HEALTHY: LazyLock<Run> = LazyLock::new(|| simulate(false));

/// A run with HTTP callers, or else with reporters and prepayers. Its only fault is that all callers are cut off for a while.
/// The logs of one node are enough to plant in.
pub(super) fn simulate(calls_over_http: bool) -> Run {
    let (mut sim, cluster, logs) = simulation(1, 2);
    let setting = Setting {
        seed: 1,
        endpoints: cluster.endpoints(),
        shards: 2,
        tick: TICK,
        latency_max: TICK,
        faults: 3 * SECOND..Duration::from_micros(HEALED_US),
        end: 60 * SECOND,
        policy_changes: vec![20 * SECOND, 24 * SECOND],
        overloads: Vec::new(),
        clocks_are_right: true,
        follows_providers: !calls_over_http,
        prepays: !calls_over_http,
        calls_over_http,
        tops_up: false,
        crowd: None,
        quorum_lives_until: 10 * SECOND,
        begins_at_level_3: false,
    };
    let workload = Workload::in_turmoil(&mut sim, &setting);
    play(&mut sim, setting.end, |sim, now_ms| {
        for host in workload.hosts() {
            match now_ms {
                10_000 => sim.hold(host, "weir-1"),
                19_000 => sim.release(host, "weir-1"),
                _ => {}
            }
        }
    });
    let shards = logs.shards().clone();
    Run {
        setting,
        record: workload.finish(),
        shards,
    }
}

impl Judged for Run {
    fn findings(&self) -> Vec<Finding> {
        simulated(&self.setting, &self.record, &logs_of(&self.shards))
    }
}

impl Run {
    /// That of the raw callers' target.
    pub(super) fn log(&mut self) -> &mut Log {
        self.shards.get_mut(&0).unwrap()
    }

    pub(super) fn entries_from(&mut self, index: u64) -> impl Iterator<Item = &mut Entry> {
        self.log()
            .entries
            .range_mut(index..)
            .map(|(_, entry)| entry)
    }

    pub(super) fn change_outcomes(&mut self, change: impl Fn(GrantId, &mut Outcome)) {
        for (&index, entry) in &mut self.log().entries {
            for (offset, outcome) in (0..).zip(&mut entry.outcomes) {
                change(GrantId { index, offset }, outcome);
            }
        }
    }

    pub(super) fn replace_outcomes(&mut self, old: &Outcome, new: &Outcome) {
        self.change_outcomes(|_, outcome| {
            if outcome == old {
                *outcome = new.clone()
            }
        });
    }

    pub(super) fn all_entries(&mut self) -> impl Iterator<Item = &mut Entry> {
        entries(&mut self.shards)
    }

    pub(super) fn operations(&mut self) -> impl Iterator<Item = &mut Operation> {
        self.all_entries().flat_map(|it| &mut it.operations)
    }

    pub(super) fn calls(&mut self, mode: Option<Mode>) -> impl Iterator<Item = &mut RecordedCall> {
        self.record
            .history
            .calls
            .iter_mut()
            .filter(move |it| it.mode == mode && !it.arrivals.is_empty())
    }

    pub(super) fn sends(&mut self, mode: Option<Mode>) -> impl Iterator<Item = &mut Arrival> {
        self.calls(mode).flat_map(|call| &mut call.arrivals)
    }
}

#[test]
fn a_healthy_run_breaks_no_promise() {
    assert_eq!(HEALTHY.findings(), []);
    let counts = HEALTHY.record.counts();
    for event in [
        "policy-change",
        "wake",
        "late-grant",
        "ungated-open",
        "ungated-local",
        "refused-closed",
        "terms-set",
        "ledger-taken",
        "repeated-take",
        "spent-budget",
        "would-be-held",
        "queue-full",
        "provider-halved",
        "provider-unpaid",
        "prepaid-call",
    ] {
        assert!(counts.contains_key(event), "no {event} in {counts:?}");
    }
}

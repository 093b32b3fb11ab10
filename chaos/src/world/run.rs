//! Plays a plan, tick by tick, and has it judged.

use super::links::LATENCY_MIN;
use super::plan::{END, FAULTS};
use super::stage::Stage;
use super::{Fault, Plan, Report, Violation, health, membership, nemesis, upgrade};
use crate::billing::record::{Lost, NodeExit};
use crate::billing::{self, Callers};
use crate::credit::{self, Customers};
use crate::judge::{self, Logs};
use crate::mix::Mix;
use crate::routing::{self, RoutedCallers};
use crate::sim::{Cluster, ClusterOptions};
use crate::workload::record::micros;
use crate::workload::{Record, Setting, Workload};
use futures::future::{join_all, join3, join4, join5, select};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::{Duration, UNIX_EPOCH};
use weir_raft::FeatureLevel;

/// Unread writes per connection: more than a run makes, so that only HTTP/2 pushes back.
const TCP_CAPACITY: usize = 65_536;
/// Changes of policy in a run that has any.
const POLICY_CHANGES: u32 = 4;
/// How long an overload lasts.
const OVERLOAD: Duration = Duration::from_secs(1);

/// All that is known of a run.
pub struct Run {
    /// The verdict and the counts.
    pub report: Report,
    /// What callers and the provider saw.
    pub record: Record,
    /// What the replicas applied.
    pub logs: Logs,
}

/// Simulates a minute on this thread. Faults, starts, exits and leaders are logged as they happen.
///
/// `set_clocks` is told the simulated time before each tick. Two runs of one plan are equal to the byte if it sets
/// `std`'s clocks, and each has a process of its own: tokio drops a killed node's tasks in an order that depends on
/// their process-wide numbers.
pub fn run(plan: &Plan, set_clocks: fn(Duration)) -> Run {
    set_clocks(Duration::ZERO);
    // Not the sequence that drew the plan.
    let mut rng = StdRng::seed_from_u64(!plan.seed);
    let mut sim = simulation(plan, rng.random());
    let logs = Logs::default();
    let cluster = Cluster::with_options(&mut sim, options(plan, &logs, rng.random()));
    let mut setting = setting(plan, &cluster, &mut rng);
    let workload = Workload::in_turmoil(&mut sim, &setting);
    let mut mix: Mix = plan.mix;
    mix.upgrade = plan.upgrades() && plan.upgrades_from < FeatureLevel::PROVIDER_RESETS;
    let billing = billing::Setting {
        seed: !setting.seed,
        healed_at: FAULTS.end,
        is_at_level_4: false,
        mix,
    };
    let billed = (plan.bills).then(|| Callers::in_turmoil(&mut sim, &cluster, billing.clone()));
    let selling = credit::Setting {
        seed: setting.seed.rotate_left(32),
        clocks_are_right: setting.clocks_are_right,
        mix,
    };
    let customers = (plan.credit).then(|| Customers::in_turmoil(&mut sim, &cluster, selling));
    let routed =
        (plan.routing).then(|| RoutedCallers::in_turmoil(&mut sim, &cluster, !selling.seed, mix));
    let mut hosts = workload.hosts();
    hosts.extend(billed.iter().flat_map(Callers::hosts));
    hosts.extend(customers.iter().map(Customers::host));
    hosts.extend(routed.iter().map(RoutedCallers::host));
    let stage = Stage::new(sim, cluster, &hosts, plan, rng);
    prepare(&stage, plan);
    play(&stage, plan, set_clocks);
    setting.quorum_lives_until = stage.endangered_at.get().unwrap_or(END);

    let (record, timeline, mut report) = (
        workload.finish(),
        stage.timeline.take(),
        stage.take_report(),
    );
    let mut findings = judge::simulated(&setting, &record, &logs);
    if let Some(sales) = customers.map(Customers::finish) {
        const { assert!(END.as_micros() == credit::END.as_micros()) };
        findings.extend(judge::sold(selling, &sales));
        report.events.extend(sales.counts());
    }
    if let Some(traffic) = routed.map(RoutedCallers::finish) {
        const { assert!(END.as_micros() == routing::END.as_micros()) };
        findings.extend(judge::routed(&traffic));
        report.events.extend(traffic.counts());
    }
    if let Some(callers) = billed {
        let bills = close_books(&stage, plan, callers, set_clocks, &mut report);
        findings.extend(judge::billed(&billing, &bills, &logs));
    }
    report
        .violations
        .extend(findings.into_iter().map(Violation::from));
    add_counts(&record, &mut report);
    require_faults(plan, &mut report);
    report.fingerprint = fingerprint(&stage, (&record, &timeline, logs.fingerprint()));
    Run {
        report,
        record,
        logs,
    }
}

/// Gives the machines what some faults need before the first tick.
fn prepare(stage: &Stage, plan: &Plan) {
    if plan.changes_members() {
        membership::found_with_few(stage);
    }
    if plan.upgrades() {
        upgrade::found_with_old_program(stage, plan);
    }
}

/// A hash of all that was `seen`, and of the files of all nodes.
fn fingerprint(stage: &Stage, seen: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    seen.hash(&mut hasher);
    for node in stage.cluster.nodes() {
        stage.cluster.files(node).hash(&mut hasher);
    }
    hasher.finish()
}

/// Counts what the callers have recorded, as a fault where the plan wants one of that name.
fn add_counts(record: &Record, report: &mut Report) {
    for (name, count) in record.counts() {
        match report.faults.get_mut(name) {
            Some(total) => *total += count,
            None => *report.events.entry(name.into()).or_default() += count,
        }
    }
}

fn options(plan: &Plan, logs: &Logs, seed: u64) -> ClusterOptions {
    let observed = logs.clone();
    ClusterOptions {
        nodes: plan.machines(),
        shards: plan.shards,
        seed,
        retention: plan.retention,
        observer: Some(Rc::new(move |node| observed.observer(node))),
    }
}

fn simulation(plan: &Plan, seed: u64) -> turmoil::Sim<'static> {
    turmoil::Builder::new()
        .rng_seed(seed)
        .epoch(UNIX_EPOCH)
        .simulation_duration(2 * END)
        .tick_duration(plan.tick)
        .min_message_latency(LATENCY_MIN)
        .max_message_latency(plan.latency_max)
        .tcp_capacity(TCP_CAPACITY)
        .build()
}

/// Lets the clocks leap, and goes on until all is billed. The other callers were judged before, since the leap breaks the
/// promises about time.
fn close_books(
    stage: &Stage,
    plan: &Plan,
    callers: Callers,
    set_clocks: fn(Duration),
    report: &mut Report,
) -> billing::Bills {
    const { assert!(END.as_micros() == billing::LEAP_AT.as_micros()) };
    for node in stage.cluster.nodes() {
        stage.cluster.hardware(node).leap(billing::LEAP);
    }
    while stage.now() < billing::END {
        set_clocks(stage.now());
        if let Err(error) = stage.sim.borrow_mut().step() {
            report.violations.push(Violation::crash(error.to_string()));
            break;
        }
    }
    let mut bills = callers.finish();
    let moves_addresses = stage.has(Fault::AddressSwap) || stage.has(Fault::StaleNames);
    for (id, at, is_graceful) in stage.exits.take() {
        bills.exits.push(NodeExit {
            node: (stage.cluster.nodes().position(|it| it == id)).filter(|_| !moves_addresses),
            at_us: micros(at),
            lost: match (plan.keeps_disks_sound(), is_graceful) {
                (true, true) => Lost::Nothing,
                (true, false) => Lost::Latest,
                (false, _) => Lost::All,
            },
        });
    }
    report.events.extend(bills.counts());
    bills
}

fn setting(plan: &Plan, cluster: &Cluster, rng: &mut StdRng) -> Setting {
    let seed = rng.random();
    let mut times = |fault, count: u32| -> Vec<Duration> {
        let part = (FAULTS.end - FAULTS.start) / count;
        let parts = (0..count).filter(|_| plan.faults.contains(&fault));
        parts
            .map(|n| FAULTS.start + n * part + rng.random_range(Duration::ZERO..part - OVERLOAD))
            .collect()
    };
    Setting {
        seed,
        endpoints: cluster.endpoints(),
        shards: plan.shards,
        tick: plan.tick,
        latency_max: plan.latency_max,
        faults: FAULTS,
        end: END,
        policy_changes: times(Fault::PolicyChange, POLICY_CHANGES),
        overloads: times(Fault::Overload, 1)
            .into_iter()
            .map(|at| at..at + OVERLOAD)
            .collect(),
        clocks_are_right: plan.keeps_most_clocks_right(),
        follows_providers: plan.follows_providers,
        prepays: plan.prepays,
        calls_over_http: plan.calls_over_http,
        tops_up: plan.credit,
        crowd: plan.crowd.clone(),
        quorum_lives_until: END,
        begins_at_level_3: plan.upgrades() && plan.upgrades_from == FeatureLevel::CATALOG,
    }
}

fn play(stage: &Stage, plan: &Plan, set_clocks: fn(Duration)) {
    let cluster = &stage.cluster;
    // Faults go first in each tick: they may wait for an exit, which the supervisor clears.
    let mut all = pin!(join5(
        inject_faults(stage, plan),
        join3(
            membership::check_settled(stage),
            health::check_peers(stage),
            upgrade::check_switched(stage)
        ),
        join_all(cluster.nodes().map(|node| health::supervise(stage, node))),
        join_all(
            cluster
                .shards()
                .map(|shard| health::follow_leaders(stage, shard))
        ),
        join_all(
            cluster
                .shards()
                .map(|shard| health::check_recovery(stage, plan, shard))
        ),
    ));
    while stage.now() < END {
        set_clocks(stage.now());
        let _never_ready = all.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let stepped = stage.sim.borrow_mut().step();
        if let Err(error) = stepped {
            return stage.violate(Violation::crash(error.to_string()));
        }
    }
}

async fn inject_faults(stage: &Stage, plan: &Plan) {
    stage.sleep_until(FAULTS.start).await;
    let unplayed = Cell::new(plan.scenario);
    let script = async {
        if let Some(scenario) = plan.scenario
            && (scenario.script)(stage).await.is_some()
        {
            unplayed.take();
        }
    };
    let operator = async {
        if plan.changes_members() {
            membership::change_members(stage).await;
        }
    };
    let upgrader = async {
        if plan.upgrades() {
            upgrade::upgrade(stage, plan).await;
        }
    };
    let faults = Box::pin(join4(script, operator, upgrader, nemesis::run(stage, plan)));
    // Dropping the faults that are still in force mends them.
    drop(select(pin!(stage.sleep_until(FAULTS.end)), faults).await);
    stage.note("all is mended".into());
    if let Some(scenario) = unplayed.get() {
        stage.violate(Violation::missed(scenario.name));
    }
}

/// Fails a run for each fault that never took hold, and for each check that its scenario failed to break.
fn require_faults(plan: &Plan, report: &mut Report) {
    for fault in &plan.faults {
        if report.faults.get(&fault.to_string()) == Some(&0) {
            report.violations.push(Violation::missed(fault));
        }
    }
    for check in plan.scenario.iter().flat_map(|scenario| scenario.breaks) {
        let broken = report
            .violations
            .extract_if(.., |it| it.check == check.name());
        match broken.collect::<Vec<_>>().into_iter().next() {
            Some(first) => report.expected.push(first),
            None => report
                .violations
                .push(Violation::missed(format_args!("breaking {}", check.name()))),
        }
    }
}

//! A slow cluster is not a dead one.
//!
//! While a majority of a shard's replicas reach each other and finish a sync within 1.5 s, the shard has a leader within 3 s plus
//! ten syncs, it commits, its callers are served, and none goes out ungated. `SLOW_SEEDS=100..600` tries other seeds, and
//! `FIVE_SEEDS` does for five replicas on slow disks and links.

mod callers;

use callers::{Callers, Crowd, LIBRARY, TARGET};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use turmoil::Sim;
use weir_admission::limits::HEARTBEAT_TTL;
use weir_admission::{Operation, ShardId, SystemOperation};
use weir_chaos::sim::{Cluster, ClusterOptions, Conditions, NodeId};
use weir_raft::catalog::GroupId;
use weir_raft::disk::Disk;
use weir_raft::limits::SYNC_PEAK_PERIOD;
use weir_raft::{Group, Groups, Health, Role};

const SECOND: Duration = Duration::from_secs(1);
/// One step of the simulation, and the time of a message on a healthy link.
const TICK: Duration = Duration::from_millis(2);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The time after which TCP sends a lost packet again.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// The silence after which callers go out ungated by default.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);
/// Time for a cluster that is quick again to give each shard back to its preferred leader.
const BALANCED_WITHIN: Duration = Duration::from_secs(30);
/// These have found faults: five with a stop just as links or disks become slow, two with a crowd, and one with a flapping link.
const HARD_SEEDS: [u64; 8] = [1035, 30118, 30496, 30498, 31067, 91177, 92017, 92384];

/// What happens to one node of a cluster that has become slow.
#[derive(Clone, Copy, Debug)]
enum Blow {
    Kill,
    PowerCut,
    Pause,
    Stop,
    /// It loses only its link to the next node.
    CutLink,
    /// That link comes and goes, for up to two seconds each.
    FlapLink,
    /// It keeps only that link, and so has no quorum among five.
    KeepOneLink,
    /// It is killed together with the next node, which only five can bear.
    KillTwo,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    seed: u64,
    nodes: u64,
    shards: u32,
    /// The longest sync of every disk, and the shortest.
    sync: Duration,
    sync_min: Duration,
    round_trip: Duration,
    /// True if links lose packets, so that each stalls for a retransmission about every two seconds.
    is_lossy: bool,
    step_cost: Duration,
    blow: Blow,
    victim: NodeId,
    /// True if one node is in another region, so that all nodes ask as branches for their HTTP callers.
    spans_regions: bool,
    /// True if a further client has hundreds of callers.
    has_crowd: bool,
    /// The time from the slowdown to the blow.
    blow_after: Duration,
}

impl Case {
    fn draw(seed: u64) -> Case {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut ms = |choices: &[u64]| Duration::from_millis(*choices.choose(rng).unwrap());
        let sync = ms(&[0, 100, 250, 350, 700, 1_200, 1_500, 1_500]);
        let round_trip = ms(&[4, 4, 4, 80, 160, 250, 400]);
        let blow_after = ms(&[0, 300, 2_000, 5_000, 9_000]);
        let nodes = *[3, 3, 5].choose(rng).unwrap();
        let blows = [
            Blow::Kill,
            Blow::PowerCut,
            Blow::Pause,
            Blow::Stop,
            Blow::CutLink,
            Blow::FlapLink,
        ];
        Case {
            seed,
            nodes,
            shards: *[1, 3, 6].choose(rng).unwrap(),
            sync,
            sync_min: sync / rng.random_range(1..=2),
            round_trip,
            is_lossy: rng.random_ratio(1, 4),
            step_cost: Duration::from_micros(*[0, 0, 0, 100].choose(rng).unwrap()),
            blow: *blows.choose(rng).unwrap(),
            victim: NodeId(rng.random_range(1..=nodes)),
            spans_regions: seed % 4 == 3,
            has_crowd: seed % 4 == 1,
            blow_after,
        }
    }

    /// Five replicas of enough shards for several elections at once, on slow disks and links.
    fn of_five(seed: u64) -> Case {
        let rng = &mut StdRng::seed_from_u64(!seed);
        let sync = Duration::from_millis(*[700, 1_500, 1_500].choose(rng).unwrap());
        Case {
            nodes: 5,
            shards: 15,
            sync,
            sync_min: sync,
            round_trip: Duration::from_millis(*[160, 400, 400].choose(rng).unwrap()),
            is_lossy: rng.random_ratio(3, 4),
            blow: [Blow::PowerCut, Blow::KeepOneLink, Blow::KillTwo][seed as usize % 3],
            blow_after: 5 * SECOND,
            spans_regions: false,
            has_crowd: false,
            ..Case::draw(seed)
        }
    }

    fn leader_within(&self) -> Duration {
        3 * SECOND + 10 * self.sync
    }

    /// A new leader commits an entry of its own first, and then the caller's.
    fn commit_within(&self) -> Duration {
        self.leader_within() + 4 * (self.sync + self.round_trip)
    }

    /// A caller may have to give up a try at a node that is gone, and one that its timeout was too short for.
    fn served_within(&self) -> Duration {
        self.commit_within() + 5 * SECOND + 4 * (self.sync + self.round_trip)
    }
}

/// What the tasks inside the nodes have seen.
#[derive(Default)]
struct Seen {
    committed_at: BTreeMap<ShardId, Duration>,
    /// For each node, the greatest age of its evidence of a quorum.
    silence: BTreeMap<NodeId, Duration>,
    health: BTreeMap<NodeId, Health>,
}

struct Run<'a> {
    case: Case,
    sim: Sim<'a>,
    cluster: Cluster,
    seen: Arc<Mutex<Seen>>,
    callers: Callers,
    crowd: Crowd,
    rng: StdRng,
    /// The links that hold back their messages, and until when.
    held: BTreeMap<[NodeId; 2], Duration>,
    is_lossy: bool,
    is_flapping: bool,
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        weir_clock::unset();
    }
}

impl Run<'_> {
    fn start(case: Case) -> Self {
        weir_clock::set(Duration::ZERO);
        let mut sim = turmoil::Builder::new()
            .rng_seed(case.seed)
            .simulation_duration(3_600 * SECOND)
            .tick_duration(TICK)
            .min_message_latency(TICK)
            .max_message_latency(TICK)
            .tcp_capacity(65_536)
            .build();
        let options = ClusterOptions {
            nodes: case.nodes,
            shards: case.shards,
            seed: case.seed,
            ..ClusterOptions::default()
        };
        let cluster = Cluster::with_options(&mut sim, options);
        for node in cluster.nodes().filter(|_| case.spans_regions) {
            let region = if node.0 == case.nodes { "far" } else { "near" };
            cluster.configure(node, |it| it.membership.region = region.to_owned());
        }
        let mut run = Run {
            callers: Callers::start(&mut sim, &cluster),
            crowd: Crowd::default(),
            rng: StdRng::seed_from_u64(case.seed),
            held: BTreeMap::new(),
            is_lossy: false,
            is_flapping: false,
            case,
            sim,
            cluster,
            seen: Arc::default(),
        };
        assert!(run.within(BALANCED_WITHIN, Run::is_balanced), "{case:?}");
        if case.has_crowd {
            run.crowd.start(&mut run.sim, &run.cluster);
        }
        run.pass(4 * SECOND);
        run
    }

    fn pass(&mut self, time: Duration) {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            weir_clock::set(self.sim.elapsed());
            self.sim.step().unwrap();
            if self
                .sim
                .elapsed()
                .as_millis()
                .is_multiple_of(LOOK_EVERY.as_millis())
            {
                self.disturb_links();
            }
        }
    }

    /// Holds back what two nodes send each other, for at least this time.
    fn hold(&mut self, one: NodeId, other: NodeId, time: Duration) {
        self.sim.hold(Cluster::host(one), Cluster::host(other));
        let until = self
            .held
            .entry([one.min(other), one.max(other)])
            .or_default();
        *until = (*until).max(self.sim.elapsed() + time);
    }

    fn disturb_links(&mut self) {
        let (now, nodes) = (self.sim.elapsed(), Vec::from_iter(self.cluster.nodes()));
        for ([one, other], _) in self.held.extract_if(.., |_, until| *until <= now) {
            self.sim.release(Cluster::host(one), Cluster::host(other));
        }
        for (one, other) in nodes.iter().flat_map(|a| nodes.iter().map(|b| (*a, *b))) {
            if self.is_lossy && one < other && self.rng.random_ratio(1, 40) {
                self.hold(one, other, RETRANSMISSION);
            }
        }
        if self.is_flapping && self.rng.random_ratio(1, 40) {
            let time = self.rng.random_range(RETRANSMISSION..2 * SECOND);
            self.hold(self.case.victim, self.neighbour(), time);
        }
    }

    fn within(&mut self, time: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        let until = self.sim.elapsed() + time;
        while !holds(self) && self.sim.elapsed() < until {
            self.pass(LOOK_EVERY);
        }
        holds(self)
    }

    fn is_balanced(&self) -> bool {
        let is_preferred = |shard| {
            let leader = self.cluster.leader(shard)?;
            let catalog = self.cluster.catalog(leader)?;
            Some(catalog.placement(GroupId::Shard(shard))?.leader == Some(leader))
        };
        (self.cluster.shards()).all(|it| is_preferred(it) == Some(true))
    }

    fn set_speed(&mut self, conditions: Conditions, round_trip: Duration) {
        for node in self.cluster.nodes() {
            self.cluster.hardware(node).change(|it| *it = conditions);
            for other in self.cluster.nodes().filter(|it| *it > node) {
                let hosts = [node, other].map(Cluster::host);
                (self.sim).set_link_latency(&*hosts[0], &*hosts[1], round_trip / 2);
            }
        }
    }

    /// Has every node write to the shards that it leads, except for each third one, which rests.
    fn load(&self) {
        for node in self.cluster.nodes() {
            for shard in self.cluster.shards().filter(|it| is_busy(*it)) {
                let seen = Arc::clone(&self.seen);
                self.cluster.spawn_on(node, move |groups| {
                    write(groups.group(shard).unwrap().clone(), seen)
                });
            }
            let seen = Arc::clone(&self.seen);
            (self.cluster).spawn_on(node, |groups| watch_evidence(groups, seen));
        }
    }

    fn neighbour(&self) -> NodeId {
        NodeId(self.case.victim.0 % self.case.nodes + 1)
    }

    fn strike(&mut self) {
        let (cluster, victim) = (&self.cluster, self.case.victim);
        match self.case.blow {
            Blow::Kill => cluster.kill(&mut self.sim, victim),
            Blow::PowerCut => drop(cluster.crash(&mut self.sim, victim)),
            Blow::Pause => (cluster.hardware(victim)).change(|it| it.paused_until = 3_000 * SECOND),
            Blow::Stop => cluster.stop(victim),
            Blow::CutLink => self.hold(victim, self.neighbour(), 3_000 * SECOND),
            Blow::FlapLink => self.is_flapping = true,
            Blow::KeepOneLink => {
                let neighbour = self.neighbour();
                for other in self.survivors().filter(|it| *it != neighbour) {
                    self.hold(victim, other, 3_000 * SECOND);
                }
            }
            Blow::KillTwo => {
                for node in [victim, self.neighbour()] {
                    cluster.kill(&mut self.sim, node);
                }
            }
        }
    }

    /// The nodes that the blow takes out of the majority.
    fn lost(&self) -> Vec<NodeId> {
        match self.case.blow {
            Blow::CutLink | Blow::FlapLink => vec![],
            Blow::KillTwo => vec![self.case.victim, self.neighbour()],
            Blow::Kill | Blow::PowerCut | Blow::Pause | Blow::Stop | Blow::KeepOneLink => {
                vec![self.case.victim]
            }
        }
    }

    /// The nodes that the law is about.
    fn survivors(&self) -> impl Iterator<Item = NodeId> + use<> {
        let lost = self.lost();
        let nodes = (1..=self.case.nodes).map(NodeId);
        nodes.filter(move |it| !lost.contains(it))
    }

    /// The latest term in which a survivor leads, and has heard from a quorum: by heartbeats, or by its votes if the term is
    /// later than the `known` one.
    fn term(&self, shard: ShardId, known: u64) -> Option<u64> {
        let leading = |group: &Group| {
            let now = group.positions();
            let has_quorum = group.has_leader() || now.term > known;
            (now.role == Role::Leader && has_quorum).then_some(now.term)
        };
        let terms = (self.survivors()).map(|it| self.cluster.inspect(it, shard, leading));
        terms.flatten().flatten().max()
    }

    /// Watches from the blow on, for long enough that a leader which does not last would show.
    fn judge(&mut self) -> Result<(), String> {
        let (case, struck) = (self.case, self.sim.elapsed());
        let shards = Vec::from_iter(self.cluster.shards());
        let mut led_at = BTreeMap::from_iter(shards.iter().map(|it| (*it, struck)));
        let (mut settled, mut known) = (BTreeMap::new(), BTreeMap::new());
        while self.sim.elapsed() < struck + 2 * case.commit_within() + 8 * SECOND {
            self.pass(LOOK_EVERY);
            let (now, seen) = (self.sim.elapsed(), self.seen.lock().unwrap());
            let breach = |what| Err(format!("{:?} after the blow, {what}", now - struck));
            for shard in &shards {
                let known = known.entry(*shard).or_insert(0);
                if let Some(term) = self.term(*shard, *known) {
                    *known = term.max(*known);
                    led_at.insert(*shard, now);
                    // The lead may still go back to the preferred node.
                    if now > struck + case.commit_within()
                        && term > *settled.entry(*shard).or_insert(term) + 1
                    {
                        return breach(format!("{shard:?} does not keep its leader"));
                    }
                }
                if now > led_at[shard] + case.leader_within() {
                    return breach(format!("{shard:?} has no leader"));
                }
                let committed_at = seen.committed_at.get(shard).unwrap_or(&struck).max(&struck);
                if is_busy(*shard) && now > *committed_at + case.commit_within() {
                    return breach(format!("{shard:?} commits nothing"));
                }
            }
            let sees_outage = |it: &NodeId| seen.silence.get(it) >= Some(&OUTAGE_AFTER);
            if let Some(node) = self.survivors().find(sees_outage) {
                return breach(format!("node {node} sees an outage"));
            }
            for at in self.survivors().map(Some).chain([None]) {
                let tally = self.callers.of(at);
                if tally.is_ungated || now > tally.served_at.max(struck) + case.served_within() {
                    return breach(format!("the callers at {at:?} have {tally:?}"));
                }
            }
            if let Some(since) = self.crowd.waits_since()
                && now > since.max(struck) + case.served_within()
            {
                return breach("a caller of the crowd still waits".to_owned());
            }
        }
        Ok(())
    }

    fn heal(&mut self) {
        self.set_speed(Conditions::default(), 2 * TICK);
        (self.is_lossy, self.is_flapping) = (false, false);
        self.held.values_mut().for_each(|it| *it = Duration::ZERO);
        if !matches!(self.case.blow, Blow::KeepOneLink) {
            for node in self.lost() {
                self.cluster.restart(&mut self.sim, node);
            }
        }
    }
}

/// Scripted cases, on disks and links that are quick at first.
impl Run<'_> {
    fn quick(nodes: u64) -> Self {
        Run::start(Case {
            nodes,
            shards: 1,
            ..Case::draw(0)
        })
    }

    fn leader_and_followers(&self) -> (NodeId, Vec<NodeId>) {
        let leader = self.cluster.leader_of(TARGET).unwrap();
        (
            leader,
            self.cluster.nodes().filter(|it| *it != leader).collect(),
        )
    }

    /// Lets so many seconds pass, in which each caller of the library and `at` these nodes has to get so many `calls` on average.
    #[track_caller]
    fn expect(&mut self, at: &[NodeId], seconds: u32, calls: f64) {
        let hosts = Vec::from_iter(at.iter().copied().map(Some).chain([None]));
        let before = Vec::from_iter(hosts.iter().map(|it| self.callers.of(*it).calls));
        self.pass(seconds * SECOND);
        for (host, before) in hosts.into_iter().zip(before) {
            let now = self.callers.of(host);
            let is_served = now.calls - before >= calls && !now.is_ungated;
            assert!(is_served, "at {host:?}, from {before} calls to {now:?}");
        }
    }
}

fn is_busy(shard: ShardId) -> bool {
    shard.0 % 3 != 2 && shard.0 < 16
}

async fn write(group: Group, seen: Arc<Mutex<Seen>>) {
    loop {
        let tick = vec![Operation::System(SystemOperation::Tick)];
        if let Ok(pending) = group.submit(tick).await
            && pending.await.is_ok()
        {
            let now = turmoil::sim_elapsed().unwrap();
            (seen.lock().unwrap().committed_at).insert(group.shard(), now);
        }
        tokio::time::sleep(4 * LOOK_EVERY).await;
    }
}

async fn watch_evidence(groups: Groups, seen: Arc<Mutex<Seen>>) {
    loop {
        let replicas = groups.all().filter(|it| it.is_replica());
        let ages = replicas.filter_map(|it| Some(it.quorum_seen_at()?.elapsed()));
        let (age, node) = (ages.max().unwrap_or_default(), groups.identity().node);
        (seen.lock().unwrap().silence.entry(node))
            .and_modify(|it| *it = age.max(*it))
            .or_insert(age);
        seen.lock().unwrap().health.insert(node, groups.health());
        tokio::time::sleep(2 * LOOK_EVERY).await;
    }
}

fn play(case: Case) -> Result<(), String> {
    let mut run = Run::start(case);
    run.load();
    let conditions = Conditions {
        sync_delay_max: case.sync,
        sync_delay_min: case.sync_min,
        step_cost: case.step_cost,
        ..Conditions::default()
    };
    run.set_speed(conditions, case.round_trip);
    run.is_lossy = case.is_lossy;
    run.pass(case.blow_after);
    run.strike();
    run.judge()?;
    run.heal();
    let is_balanced = run.within(BALANCED_WITHIN, Run::is_balanced);
    (is_balanced.then_some(())).ok_or("the quick cluster does not balance its leaders".to_owned())
}

fn check(cases: impl Iterator<Item = Case>) {
    let breaches = cases.filter_map(|case| Some(format!("{}: {case:?}", play(case).err()?)));
    let breaches = Vec::from_iter(breaches);
    assert!(breaches.is_empty(), "{}", breaches.join("\n"));
}

#[test]
fn a_slow_majority_elects_a_leader_and_is_no_outage() {
    let seeds = crate::seeds("SLOW_SEEDS", 0..24).chain(HARD_SEEDS);
    check(seeds.map(Case::draw));
}

#[test]
fn so_it_is_when_four_followers_contend() {
    // Seed 42 has split the vote, and in seed 44 the last three have given way to each other.
    check(crate::seeds("FIVE_SEEDS", 42..45).map(Case::of_five));
}

#[test]
#[ignore = "takes minutes; .ci/nightly runs it"]
fn so_it_is_with_the_most_shards() {
    let with_most = |case| Case {
        shards: 256,
        ..case
    };
    check(
        crate::seeds("SLOW_SEEDS", 0..4)
            .take(4)
            .map(Case::draw)
            .map(with_most),
    );
}

#[test]
fn timeouts_grow_with_slow_disks_and_shrink_again() {
    for sync_min in [SECOND / 2, 3 * SECOND / 2] {
        let mut run = Run::quick(3);
        let all = Vec::from_iter(run.cluster.nodes());
        let slow = Conditions {
            sync_delay_min: sync_min,
            sync_delay_max: 3 * SECOND / 2,
            ..Conditions::default()
        };
        run.set_speed(slow, 2 * TICK);
        run.expect(&all, 15, 1.0);
        // A call takes two syncs, and may have to wait for its entry.
        run.expect(&all, 20, 4.0);
        run.set_speed(Conditions::default(), 2 * TICK);
        run.pass(3 * SECOND);
        run.expect(&all, 2, 8.0);
        // A leader that vanishes is replaced as soon as ever. So is the loss of the quorum noticed, once the slow syncs are forgotten.
        let (leader, followers) = run.leader_and_followers();
        run.sim.hold(Cluster::host(leader), LIBRARY);
        (followers.iter()).for_each(|it| run.hold(leader, *it, 60 * SECOND));
        run.expect(&followers, 3, 1.0);
        run.pass(2 * SYNC_PEAK_PERIOD);
        (followers.iter()).for_each(|it| run.cluster.hardware(*it).change(hang));
        assert!(run.within(4 * SECOND, |it| it.callers.of(None).is_ungated));
    }
}

/// Such a grant would be billed at an estimate when it expires.
#[test]
fn callers_that_give_up_on_a_slow_cluster_leave_no_grant_behind() {
    for kill_after_s in [2, 4, 7, 10, 13, 1_000] {
        // Two elections in a row take longer than a client usually retries.
        let (mut run, mut kills) = (Run::quick(5), 0..2);
        let open_grants = callers::start_hasty(&mut run.sim, &run.cluster, 4, 30 * SECOND);
        run.pass(2 * SECOND);
        run.set_speed(slowest_disks(), 2 * TICK);
        for second in 0..35 {
            if second >= kill_after_s
                && let Some(leader) = run.cluster.leader_of(TARGET)
                && kills.next().is_some()
            {
                run.cluster.kill(&mut run.sim, leader);
            }
            run.pass(SECOND);
        }
        run.set_speed(Conditions::default(), 2 * TICK);
        run.pass(20 * SECOND);
        assert_eq!(open_grants.get(), Some(0), "{kill_after_s}");
    }
}

/// A gateway's grant is billed at an estimate if its cancel takes longer than that.
#[test]
fn a_crowd_that_gives_up_returns_its_grants_before_their_heartbeats_are_missed() {
    let mut run = Run::quick(3);
    let open_grants = callers::start_hasty(&mut run.sim, &run.cluster, 50, 6 * SECOND);
    run.pass(2 * SECOND);
    run.set_speed(slowest_disks(), 2 * TICK);
    let ttl = Duration::from_micros(HEARTBEAT_TTL);
    let end = run.sim.elapsed() + ttl;
    assert!(run.within(ttl, |_| open_grants.get() > Some(0)));
    run.pass(end.saturating_sub(run.sim.elapsed()));
    assert_eq!(open_grants.get(), Some(0));
}

#[test]
fn a_branch_does_not_take_a_slow_leader_for_a_cut() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    let subscriber = subscriber.with_writer(Arc::new(log.reopen().unwrap()));
    let _logging = tracing::subscriber::set_default(subscriber.finish());
    let cuts = || {
        let log = std::fs::read_to_string(log.path()).unwrap();
        log.matches("this branch is cut off").count()
    };
    let mut run = Run::start(Case {
        nodes: 3,
        shards: 1,
        spans_regions: true,
        ..Case::draw(0)
    });
    for _ in 0..4 {
        run.set_speed(Conditions::default(), 2 * TICK);
        run.pass(3 * SECOND);
        run.set_speed(slowest_disks(), 2 * TICK);
        run.pass(20 * SECOND);
    }
    assert_eq!(cuts(), 0);
    let (_, followers) = run.leader_and_followers();
    for other in Vec::from_iter(run.cluster.nodes().filter(|it| *it != followers[0])) {
        run.hold(followers[0], other, 60 * SECOND);
    }
    // Its next request may be a second off.
    run.pass(3 * SECOND + 4 * LOOK_EVERY);
    assert_eq!(cuts(), 1);
}

#[test]
fn nobody_waits_for_the_election_of_a_candidate_that_has_restarted() {
    let mut run = Run::quick(3);
    let (leader, followers) = run.leader_and_followers();
    let positions = |run: &Run<'_>, node| {
        let positions = run.cluster.inspect(node, ShardId(0), Group::positions);
        positions.unwrap()
    };
    run.set_speed(slowest_disks(), 2 * TICK);
    run.pass(8 * SECOND);
    let term = positions(&run, leader).term;
    run.cluster.kill(&mut run.sim, leader);
    let have_voted = |run: &Run<'_>| followers.iter().all(|it| positions(run, *it).term > term);
    assert!(run.within(18 * SECOND, have_voted));
    let campaigns = |it: &NodeId| positions(&run, *it).role != Role::Follower;
    let candidates = Vec::from_iter(followers.iter().copied().filter(campaigns));
    let [candidate] = candidates[..] else {
        panic!("{candidates:?} campaign");
    };
    run.set_speed(Conditions::default(), 2 * TICK);
    run.cluster.restart(&mut run.sim, candidate);
    run.pass(LOOK_EVERY);
    assert!(run.within(5 * SECOND, |it| it.term(ShardId(0), term).is_some()));
}

/// Otherwise `weir ctl status` fails, and those who wait at the leader are sent away.
#[test]
fn a_new_leader_stays_known_while_it_awaits_its_first_answer() {
    for sync in [SECOND / 4, 3 * SECOND / 2] {
        let mut run = Run::start(Case {
            nodes: 3,
            shards: 24,
            sync,
            blow: Blow::Kill,
            victim: NodeId(1),
            ..Case::draw(0)
        });
        let slow = Conditions {
            sync_delay_min: sync,
            sync_delay_max: sync,
            ..Conditions::default()
        };
        run.set_speed(slow, 2 * TICK);
        run.strike();
        let replicas = |node| run.cluster.shards().map(move |it| (node, it));
        let replicas = Vec::from_iter(run.survivors().flat_map(replicas));
        let (end, mut known) = (
            run.sim.elapsed() + run.case.commit_within(),
            BTreeMap::new(),
        );
        while run.sim.elapsed() < end {
            run.pass(LOOK_EVERY);
            for &(node, shard) in &replicas {
                let now = run.cluster.inspect(node, shard, Group::positions).unwrap();
                if now.leader.is_some_and(|it| it != run.case.victim) {
                    known.insert((node, shard), now.term);
                } else {
                    let has_known = known.get(&(node, shard)) == Some(&now.term);
                    assert!(!has_known, "{sync:?}, node {node}, {shard:?}: {now:?}");
                }
            }
        }
        assert_eq!(known.len(), replicas.len());
    }
}

/// One follower is cut off, and the link to the other stalls for less time than a follower waits for its leader.
#[test]
fn a_leader_on_slow_links_outlasts_a_few_lost_packets() {
    let mut run = Run::quick(3);
    run.load();
    // On quick disks, the answers to entries would renew the lease.
    run.set_speed(slowest_disks(), Duration::from_millis(160));
    run.pass(8 * SECOND);
    let (leader, followers) = run.leader_and_followers();
    let term = run.term(ShardId(0), 0).unwrap();
    run.hold(leader, followers[0], 60 * SECOND);
    for phase in 0..12 {
        run.pass(3 * SECOND + phase * LOOK_EVERY);
        run.hold(leader, followers[1], 3 * RETRANSMISSION);
    }
    run.pass(3 * SECOND);
    assert_eq!(run.term(ShardId(0), 0), Some(term));
}

fn slowest_disks() -> Conditions {
    Conditions {
        sync_delay_min: 3 * SECOND / 2,
        sync_delay_max: 3 * SECOND / 2,
        ..Conditions::default()
    }
}

#[test]
fn a_node_names_its_slow_disk_and_links_and_its_lost_directory() {
    let (mut run, node) = (Run::quick(3), NodeId(1));
    run.load();
    let health = |run: &Run<'_>| run.seen.lock().unwrap().health[&node].clone();
    let slow = Conditions {
        sync_delay_min: SECOND / 4,
        sync_delay_max: SECOND / 4,
        ..Conditions::default()
    };
    run.set_speed(slow, SECOND / 4);
    run.pass(10 * SECOND);
    assert_eq!(health(&run), Health::default());
    run.pass(10 * SECOND);
    assert!(health(&run).slow_sync >= Some(SECOND / 4));
    assert_eq!(health(&run).slow_links, [NodeId(2), NodeId(3)].into());
    run.set_speed(Conditions::default(), 2 * TICK);
    assert!(run.within(20 * SECOND, |it| health(it) == Health::default()));

    let mut files = run.cluster.disk(node).contents().into_keys();
    let identity = files.find(|it| it.ends_with("identity")).unwrap();
    run.cluster.disk(node).remove(&identity).unwrap();
    assert!(run.within(5 * SECOND, |it| health(it).has_lost_directory));
}

#[test]
fn a_node_whose_disk_hangs_says_so_and_its_callers_are_served() {
    for is_leader in [true, false] {
        let mut run = Run::quick(3);
        run.load();
        let (leader, followers) = run.leader_and_followers();
        let (hung, all) = (
            if is_leader { leader } else { followers[0] },
            Vec::from_iter(run.cluster.nodes()),
        );
        run.cluster.hardware(hung).change(hang);
        run.expect(&all, 15, 1.0);
        assert!(run.seen.lock().unwrap().health[&hung].slow_sync.is_some());
        run.expect(&all, 40, 160.0);
        run.set_speed(Conditions::default(), 2 * TICK);
        assert!(run.within(BALANCED_WITHIN, Run::is_balanced));
    }
}

#[test]
fn a_quick_node_and_a_slow_one_go_on_beside_one_whose_disk_hangs() {
    let mut run = Run::quick(3);
    let (leader, followers) = run.leader_and_followers();
    run.cluster.hardware(followers[0]).change(|it| {
        (it.sync_delay_min, it.sync_delay_max) = (3 * SECOND / 2, 3 * SECOND / 2);
    });
    run.cluster.hardware(leader).change(hang);
    run.expect(&followers, 40, 2.0);
}

fn hang(conditions: &mut Conditions) {
    conditions.sync_delay_min = 60 * SECOND;
    conditions.sync_delay_max = 60 * SECOND;
}

#[test]
fn a_node_that_lacks_its_link_to_the_leader_goes_through_another() {
    for nodes in [3, 5] {
        let mut run = Run::quick(nodes);
        let (leader, followers) = run.leader_and_followers();
        // Of five nodes, the first that is tried cannot reach the leader either.
        let cut_off = &followers[..followers.len() / 2];
        (cut_off.iter()).for_each(|it| run.hold(leader, *it, 60 * SECOND));
        run.expect(cut_off, 8, 1.0);
        run.expect(cut_off, 5, 20.0);
        assert_eq!(run.leader_and_followers().0, leader);
    }
}

/// The node is away for three seconds in every nine.
#[test]
fn the_lead_stays_away_from_a_node_that_keeps_losing_it() {
    let mut run = Run::quick(3);
    let ((flapping, others), mut losses) = (run.leader_and_followers(), 0);
    for _ in 0..8 {
        losses += u32::from(run.cluster.leader_of(TARGET) == Some(flapping));
        (others.iter()).for_each(|it| run.hold(flapping, *it, 3 * SECOND));
        run.pass(9 * SECOND);
    }
    assert!((2..=3).contains(&losses), "it lost the lead {losses} times");
    assert!(run.within(BALANCED_WITHIN, Run::is_balanced));
}

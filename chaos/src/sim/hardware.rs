//! Clocks and speed of a simulated machine.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use weir_raft::host::{Clock, Scheduler, Work};

/// What a correct wall clock shows when a simulation begins, in seconds since 1970.
pub(crate) const EPOCH_S: u64 = 1_800_000_000;
/// The part of a starved machine's steps that have to wait. The others overtake them.
const STARVED_STEPS: f64 = 0.2;
/// The longest that a part of a snapshot takes on a healthy machine, so that entries arrive between two parts.
const BLOCKING_MAX: Duration = Duration::from_millis(10);
/// The bytes that a throttled machine reads or writes in the time of one step. Parsing and encoding are most of its work.
const BYTES_PER_STEP: u32 = 64;
/// The resolution of tokio's timers. A step does not wait for a shorter backlog, since its wait would be rounded up.
const BACKLOG_MIN: Duration = Duration::from_millis(1);

/// What is wrong with a machine; by default nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Conditions {
    /// Until this simulated time, replication, log and sockets stand still while the clocks go on, as after SIGSTOP.
    pub paused_until: Duration,
    /// The longest that a step of these waits for a processor.
    pub step_delay_max: Duration,
    /// The time that each of their steps takes of the machine's one processor, as under a CPU quota. Steps wait for it in
    /// order of arrival, so the machine is slow in proportion to its load. Zero if work takes no time.
    pub step_cost: Duration,
    /// The longest that a sync of the log takes.
    pub sync_delay_max: Duration,
    /// The shortest, unless that is longer.
    pub sync_delay_min: Duration,
    /// How much too fast the monotonic clock runs, in parts per million; negative for too slow. Timeouts do not drift.
    pub drift_ppm: i32,
    /// How far the wall clock is ahead, in seconds; negative for behind.
    pub wall_offset_s: i64,
}

/// How often [`Conditions`] made a difference.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effects {
    /// Steps that waited for the end of a pause.
    pub paused_steps: u64,
    /// Steps that waited for a processor.
    pub starved_steps: u64,
    /// Steps that waited for earlier ones, because steps have a cost.
    pub throttled_steps: u64,
    /// Syncs that took time.
    pub slow_syncs: u64,
    /// Readings of a drifting clock.
    pub drifted_readings: u64,
}

/// The part of a machine that outlives its processes, beside the disk.
pub struct Hardware(Mutex<State>);

struct State {
    conditions: Conditions,
    effects: Effects,
    rng: StdRng,
    /// The last reading of the monotonic clock ...
    reading: Duration,
    /// ... and the simulated time at which it was taken.
    read_at: Duration,
    /// How far both clocks have leapt.
    leapt: Duration,
    /// The simulated time at which the processor will have done all steps that it was given.
    busy_until: Duration,
    /// Writes to sockets and attempts to connect, by the other end.
    sent: BTreeMap<IpAddr, u64>,
    /// While the peer port is closed, the connections to it that were ended.
    turned_away: Option<u64>,
}

impl Hardware {
    pub(super) fn new(seed: u64) -> Hardware {
        let mut rng = StdRng::seed_from_u64(seed);
        Hardware(Mutex::new(State {
            conditions: Conditions::default(),
            effects: Effects::default(),
            // Machines share no origin.
            reading: Duration::from_millis(rng.random::<u32>().into()),
            read_at: Duration::ZERO,
            leapt: Duration::ZERO,
            busy_until: Duration::ZERO,
            rng,
            sent: BTreeMap::new(),
            turned_away: None,
        }))
    }

    /// Changes the conditions. Work that waits already is not hurried.
    pub fn change(&self, change: impl FnOnce(&mut Conditions)) {
        change(&mut self.lock().conditions);
    }

    /// Sets the monotonic clock and the wall clock ahead, as if this time had passed. Timeouts do not notice it.
    pub fn leap(&self, time: Duration) {
        let state = &mut *self.lock();
        state.reading += time;
        state.leapt += time;
    }

    /// The effects so far.
    pub fn effects(&self) -> Effects {
        self.lock().effects
    }

    /// Messages that the node has sent to an address so far, whether or not they arrived.
    pub fn sent_to(&self, peer: IpAddr) -> u64 {
        self.lock().sent.get(&peer).copied().unwrap_or(0)
    }

    pub(super) fn note_sent(&self, peer: IpAddr) {
        *self.lock().sent.entry(peer).or_default() += 1;
    }

    /// True if steps have a cost, and the machine is not paused.
    pub(super) fn is_throttled(&self) -> bool {
        let conditions = self.lock().conditions;
        !conditions.step_cost.is_zero() && conditions.paused_until <= simulated_time()
    }

    /// Keeps the processor busy with bytes that the present step has read or written.
    pub(super) fn charge_for(&self, bytes: usize) {
        let state = &mut *self.lock();
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let cost = state.conditions.step_cost * bytes / BYTES_PER_STEP;
        state.busy_until = state.busy_until.max(simulated_time()) + cost;
    }

    /// Has a firewall end all connections to the peer port, or let them pass again. Those that the node opens are spared.
    pub(crate) fn set_peer_port_closed(&self, closed: bool) {
        self.lock().turned_away = closed.then_some(0);
    }

    /// The connections that were ended since the peer port was closed; `None` while it is open.
    pub(crate) fn turned_away(&self) -> Option<u64> {
        self.lock().turned_away
    }

    /// True if a connection to the peer port must end, which is then counted.
    pub(super) fn turns_peer_away(&self) -> bool {
        let turned_away = &mut self.lock().turned_away;
        *turned_away = turned_away.map(|count| count + 1);
        turned_away.is_some()
    }

    /// Time since 1970 by the wall clock.
    pub(super) fn wall(&self) -> Duration {
        let state = self.lock();
        let origin_s = EPOCH_S.saturating_add_signed(state.conditions.wall_offset_s);
        Duration::from_secs(origin_s) + state.leapt + simulated_time()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Zero between two steps of the simulation.
fn simulated_time() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

impl Clock for Hardware {
    fn now(&self) -> Duration {
        const MILLION: u32 = 1_000_000;
        let state = &mut *self.lock();
        let drift_ppm = state.conditions.drift_ppm;
        let passed = simulated_time().saturating_sub(state.read_at);
        state.read_at += passed;
        state.reading += passed * MILLION.saturating_add_signed(drift_ppm) / MILLION;
        state.effects.drifted_readings += u64::from(drift_ppm != 0);
        state.reading
    }
}

impl Scheduler for Hardware {
    fn delay(&self, work: Work) -> Duration {
        let State {
            conditions,
            effects,
            rng,
            busy_until,
            ..
        } = &mut *self.lock();
        if !conditions.paused_until.is_zero() && simulated_time() < conditions.paused_until {
            effects.paused_steps += 1;
            return conditions.paused_until - simulated_time();
        }
        if work == Work::Step && !conditions.step_cost.is_zero() {
            let backlog = busy_until.saturating_sub(simulated_time());
            *busy_until = simulated_time() + backlog + conditions.step_cost;
            if backlog >= BACKLOG_MIN {
                effects.throttled_steps += 1;
                return backlog;
            }
        }
        let longest = match work {
            Work::Step
                if !conditions.step_delay_max.is_zero() && rng.random_bool(STARVED_STEPS) =>
            {
                effects.starved_steps += 1;
                conditions.step_delay_max
            }
            Work::Sync if !conditions.sync_delay_max.is_zero() => {
                effects.slow_syncs += 1;
                let longest = conditions.sync_delay_max;
                return rng.random_range(conditions.sync_delay_min.min(longest)..=longest);
            }
            Work::Blocking => BLOCKING_MAX + conditions.sync_delay_max,
            Work::Step | Work::Sync => return Duration::ZERO,
        };
        rng.random_range(Duration::ZERO..=longest)
    }
}

//! The random numbers of one client.

use crate::clock;
use crate::lock::lock;
use crate::transport::retry::{JITTER_STEPS, jittered};
use rand::rngs::StdRng;
use rand::{Rng, RngCore, SeedableRng};
use std::sync::Mutex;
use std::time::Duration;

/// The source of jitter and attempt numbers, seeded by the system, or by the caller for reproducible
/// simulations.
pub(crate) struct ClientRng {
    numbers: Mutex<StdRng>,
    /// The source of admission ids if the caller gave a seed. It is a stream of its own, so that naming a call does not
    /// change the timing of a simulation.
    admission_ids: Option<Mutex<StdRng>>,
}

impl ClientRng {
    pub(crate) fn new(seed: Option<u64>) -> ClientRng {
        ClientRng {
            numbers: Mutex::new(seed.map_or_else(StdRng::from_os_rng, StdRng::seed_from_u64)),
            admission_ids: seed.map(|seed| Mutex::new(StdRng::seed_from_u64(!seed))),
        }
    }

    /// A random id, unique for all practical purposes.
    pub(crate) fn next_id(&self) -> u64 {
        lock(&self.numbers).next_u64()
    }

    /// The id of a call. It follows the seed only in simulated time: real processes that were given the same seed must
    /// not take over each other's calls.
    pub(crate) fn admission_id(&self) -> u128 {
        match &self.admission_ids {
            Some(ids) if clock::is_simulated() => lock(ids).random(),
            Some(_) | None => rand::random(),
        }
    }

    /// A random number below [`JITTER_STEPS`].
    pub(crate) fn jitter(&self) -> u32 {
        lock(&self.numbers).next_u32() % JITTER_STEPS
    }

    /// A random duration from `low` to `high`.
    pub(crate) fn between(&self, low: Duration, high: Duration) -> Duration {
        jittered(low, high, self.jitter())
    }
}

//! The seeded choices of which scenarios are made.

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::ops::RangeInclusive;

pub(crate) struct Random(SmallRng);

impl Random {
    pub(crate) fn new(seed: u64) -> Random {
        Random(SmallRng::seed_from_u64(seed))
    }

    pub(crate) fn seed(&mut self) -> u64 {
        self.0.random()
    }

    pub(crate) fn within(&mut self, range: RangeInclusive<u64>) -> u64 {
        self.0.random_range(range)
    }

    pub(crate) fn percent(&mut self, chance: u64) -> bool {
        self.within(1..=100) <= chance
    }

    pub(crate) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        self.pick_any(choices).expect("there is a choice").clone()
    }

    /// One of the `choices`, if there are any.
    pub(crate) fn pick_any<T>(&mut self, choices: impl IntoIterator<Item = T>) -> Option<T> {
        let mut choices = Vec::from_iter(choices);
        let last = choices.len().checked_sub(1)?;
        Some(choices.swap_remove(self.0.random_range(0..=last)))
    }

    /// With this `chance` in percent one of the `choices`, and otherwise none.
    pub(crate) fn maybe<T: Clone>(&mut self, chance: u64, choices: &[T]) -> Option<T> {
        self.percent(chance).then(|| self.pick(choices))
    }

    /// With this `chance` in percent, sets a key to one of the `choices`.
    pub(crate) fn vary<T: Clone>(&mut self, key: &mut T, chance: u64, choices: &[T]) {
        if let Some(choice) = self.maybe(chance, choices) {
            *key = choice;
        }
    }
}

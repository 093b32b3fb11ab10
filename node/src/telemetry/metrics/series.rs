//! Bounded sets of label values.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use weir_admission::TargetName;

/// The label value of everything without a series of its own.
pub(super) const OTHER: &str = "other";

/// The series of a metric by target and a second name, so that counting allocates no labels. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Series<N, S>(Arc<Mutex<Table<N, S>>>);

#[derive(Debug)]
pub(super) struct Table<N, S> {
    own: BTreeMap<TargetName, BTreeMap<N, S>>,
    /// How many more pairs of names get their own series.
    room: usize,
    /// Shared by all others.
    rest: S,
}

impl<N, S: Default> Series<N, S> {
    /// The first `most` pairs of names get their own series.
    pub(super) fn new(most: usize) -> Self {
        Series(Arc::new(Mutex::new(Table {
            own: BTreeMap::new(),
            room: most,
            rest: S::default(),
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Table<N, S>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<N: Ord + Clone, S: Default> Table<N, S> {
    /// Calls `count` with the series of these names, and whether it is their own.
    pub(super) fn with(&mut self, target: &TargetName, name: &N, count: impl FnOnce(&mut S, bool)) {
        if let Some(own) = self.own.get_mut(target).and_then(|all| all.get_mut(name)) {
            count(own, true);
        } else if let Some(room) = self.room.checked_sub(1) {
            self.room = room;
            let all = self.own.entry(target.clone()).or_default();
            count(all.entry(name.clone()).or_default(), true);
        } else {
            count(&mut self.rest, false);
        }
    }
}

/// The label value of `name` if it has its own series, otherwise [`OTHER`].
pub(super) fn value_if(own: bool, name: &str) -> String {
    if own {
        label_value(name)
    } else {
        OTHER.to_owned()
    }
}

/// A label value, escaped for the exposition format.
pub(crate) fn label_value(name: &str) -> String {
    name.replace('\\', r"\\").replace('"', "\\\"")
}

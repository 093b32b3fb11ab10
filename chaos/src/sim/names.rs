//! Which host a name leads to. turmoil's own names never change, so a cluster keeps its changes here.
//!
//! A simulation runs on one thread, and [`connector`](super::connector) knows no cluster, so the table is that of the thread.

use std::cell::RefCell;
use std::collections::BTreeMap;

#[derive(Default)]
struct Names {
    /// The host that has each name, unless it is the host of that name.
    owners: BTreeMap<String, String>,
    /// The host that a resolver's cache gives in place of another.
    stale: BTreeMap<String, String>,
    /// Connections that were made to such a host.
    misled: u64,
}

thread_local! {
    static NAMES: RefCell<Names> = RefCell::default();
}

/// Lets every name lead to the host of that name.
pub(super) fn reset() {
    NAMES.take();
}

/// Lets a name lead to this host from now on.
pub(super) fn assign(name: &str, host: String) {
    NAMES.with_borrow_mut(|names| names.owners.insert(name.to_owned(), host));
}

/// Leads new connections for each of these hosts to another; with none, to the right one again.
pub(crate) fn set_stale(stale: BTreeMap<String, String>) {
    NAMES.with_borrow_mut(|names| names.stale = stale);
}

pub(crate) fn are_stale() -> bool {
    NAMES.with_borrow(|names| !names.stale.is_empty())
}

/// Connections so far that a stale name has led to the wrong host.
pub(crate) fn misled() -> u64 {
    NAMES.with_borrow(|names| names.misled)
}

pub(super) fn note_misled() {
    NAMES.with_borrow_mut(|names| names.misled += 1);
}

/// The host that a name leads to now, and whether that is the wrong one.
pub(super) fn resolve(name: &str) -> (String, bool) {
    NAMES.with_borrow(|names| {
        let owner = names.owners.get(name).map_or(name, String::as_str);
        let stale = names.stale.get(owner).map(String::as_str);
        (stale.unwrap_or(owner).to_owned(), stale.is_some())
    })
}

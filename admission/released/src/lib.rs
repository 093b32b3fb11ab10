//! A replica that runs the last release, for tests that hold today's rules to it.
//!
//! The build takes its source from git's history, so nobody can edit it by accident. Its types are not those of today's
//! crate. It therefore gets log entries as bytes, as an old follower of a new leader does, and shows its answers as text.
#![allow(warnings, clippy::all, reason = "released code cannot be changed")]
// `cargo clippy --all-targets` would build the release's own tests, whose dependencies are not here.
#![cfg(not(test))]

#[cfg(has_release)]
include!(concat!(env!("OUT_DIR"), "/admission/src/lib.rs"));

#[cfg(has_release)]
mod proto {
    include!(concat!(env!("OUT_DIR"), "/proto/src/lib.rs"));
}

/// One shard's state in the released program.
#[cfg(has_release)]
pub struct Replica(State);

#[cfg(has_release)]
impl Replica {
    /// The number of the newest rules that the release has.
    pub fn newest_rules() -> u32 {
        Rules::NEWEST.number()
    }

    /// Goes on from a snapshot.
    ///
    /// # Errors
    /// If the release cannot read these bytes.
    pub fn decode(snapshot: &[u8]) -> Result<Replica, String> {
        (State::decode(snapshot).map(Replica)).map_err(|error| error.to_string())
    }

    /// Applies the stored `batch` at this `index` of the log. Returns the `Debug` text of its outcomes and bookings.
    ///
    /// # Errors
    /// If the release cannot read these bytes.
    pub fn apply(&mut self, index: u64, batch: &[u8]) -> Result<String, String> {
        let (stamp, batch) = proto::stored::decode_batch(batch).map_err(|it| it.to_string())?;
        let outcomes = self.0.apply(index, stamp, &batch);
        Ok(format!("{outcomes:?} {:?}", self.0.bookings()))
    }

    /// The `Debug` text of what the leader would now read to act on: a `target`'s notices, and the periods of its next calendar.
    pub fn chores(&self, target: &str) -> String {
        let target = TargetName::new(target).ok();
        let notices = target.and_then(|it| self.0.notices(&it, (0, 100), self.0.now()));
        format!("{notices:?} {:?}", self.0.calendar_periods())
    }

    /// The snapshot that the release would write now.
    pub fn encode(&self) -> Vec<u8> {
        self.0.encode()
    }
}

/// Stands in for the replica in a copy of the source that lacks the history. None can be made.
#[cfg(not(has_release))]
pub enum Replica {}

#[cfg(not(has_release))]
impl Replica {
    pub fn newest_rules() -> u32 {
        1
    }

    pub fn decode(_: &[u8]) -> Result<Replica, String> {
        let remedy = "clone the repository, or run git fetch --unshallow";
        Err(format!(
            "the release is missing ({}): {remedy}",
            env!("RELEASE_ERROR")
        ))
    }

    pub fn apply(&mut self, _: u64, _: &[u8]) -> Result<String, String> {
        match *self {}
    }

    pub fn chores(&self, _: &str) -> String {
        match *self {}
    }

    pub fn encode(&self) -> Vec<u8> {
        match *self {}
    }
}

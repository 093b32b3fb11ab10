//! What cannot happen.
//!
//! Every replica applies the same log, so a panic would end all nodes at once, and again after each restart. Release
//! builds therefore skip the step that an inconsistency makes impossible. Builds with debug assertions, which tests,
//! fuzzers and simulations use, stop right there.

/// The first invariant that does not hold, if any.
pub(crate) type Checked = Result<(), &'static str>;

/// Fails with `invariant` unless it `holds`.
pub(crate) fn ensure(holds: bool, invariant: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(invariant) }
}

/// A lookup that an invariant guarantees.
pub(crate) trait Certain {
    /// The value unchanged. With debug assertions, panics if there is none.
    fn certain(self, invariant: &'static str) -> Self;
}

impl<T> Certain for Option<T> {
    #[track_caller]
    fn certain(self, invariant: &'static str) -> Self {
        debug_assert!(self.is_some(), "broken invariant: {invariant}");
        self
    }
}

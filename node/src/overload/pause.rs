//! The pause that a shed caller is told.

use crate::limits::{SHED_PAUSE_MIN, SHED_PAUSES};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;
use weir_proto::error::{Reason, WireError};

/// How long a caller is to wait after a refusal. There are only a few pauses, so that each refusal is encoded only once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pause(pub(super) usize);

impl Pause {
    pub(crate) fn duration(self) -> Duration {
        SHED_PAUSE_MIN * (1 << self.0)
    }

    /// The pause after an interval in which so many asks were let in and shed. It doubles while most are shed, since
    /// their refusals then take a good part of the node's time.
    pub(super) fn after(self, admitted: u64, shed: u64) -> Pause {
        if shed > admitted {
            Pause((self.0 + 1).min(SHED_PAUSES - 1))
        } else if shed <= admitted / 2 {
            Pause(self.0.saturating_sub(1))
        } else {
            self
        }
    }
}

impl From<Pause> for WireError {
    fn from(pause: Pause) -> WireError {
        let message = "the cluster is overloaded; nothing happened";
        WireError::new(Reason::Overloaded, message).retry_after(pause.duration())
    }
}

/// Lengthens the pause of a refusal, so that it lasts at least until `at`.
pub(crate) fn paused_until(refusal: WireError, at: Instant, now: Instant) -> WireError {
    let pause = refusal.retry_after.unwrap_or_default().max(at - now);
    refusal.retry_after(pause)
}

/// One protocol's refusal for each pause.
pub(crate) struct PerPause<T>([OnceLock<T>; SHED_PAUSES]);

impl<T> PerPause<T> {
    pub(crate) const fn new() -> PerPause<T> {
        PerPause([const { OnceLock::new() }; SHED_PAUSES])
    }

    /// The refusal with this pause, which is encoded when it is first needed.
    pub(crate) fn get(&self, pause: Pause, encode: impl FnOnce(WireError) -> T) -> &T {
        self.0[pause.0 % SHED_PAUSES].get_or_init(|| encode(pause.into()))
    }
}

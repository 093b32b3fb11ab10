//! From a grant to a permit: sleeps out its start delay, and judges whether it can still be used.

use super::{Admitting, Permit, Retry, WantedWindow};
use crate::delegate::micros;
use crate::delegate::seal::Grant;
use crate::limits::{ASK_PAUSE_MAX, LATE_GRANTS_MAX, RETRY_HINT_MAX};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_proto::error::{Reason, WireError};
use weir_proto::spelling::composed;
use weir_proto::v1;

impl Admitting<'_> {
    /// True if the grant starts after the last moment at which an answer is of use.
    pub(super) fn is_too_late(&self, admitted: &v1::Admitted) -> bool {
        let start_in = Duration::from_micros(admitted.start_in_us);
        !start_in.is_zero()
            && self
                .answer_by
                .is_some_and(|by| Instant::now() + start_in > by)
    }

    /// An upstream of the policy as the caller has spelt it, who looks up its address by that name.
    pub(in crate::delegate) fn as_listed(&self, upstream: String) -> String {
        let listed = &self.terms.upstreams;
        if listed.contains(&upstream) {
            return upstream;
        }
        let same = listed.iter().find(|it| composed(it) == composed(&upstream));
        same.cloned().unwrap_or(upstream)
    }

    /// The time that the call needs from a permit given now until it is sent.
    ///
    /// On a busy node the answer waits for its connection's task. A client notices that and asks again, but a proxy does not,
    /// so its call has to count for that time too.
    pub(in crate::delegate) fn time_to_send(&self) -> Duration {
        if !self.is_proxied {
            return self.send_within;
        }
        let delay = self.delegate.shards.overload().answer_delay();
        self.send_within.max(delay)
    }

    /// Sleeps until a grant's start. `None` if too little of its reply window is left then; the next ask undoes it.
    pub(super) async fn start(
        &mut self,
        mut admitted: v1::Admitted,
        asked_at: Instant,
        wanted: WantedWindow,
    ) -> Result<Option<Permit>, WireError> {
        self.cancels_on_drop = true;
        let start_in = Duration::from_micros(admitted.start_in_us);
        if !start_in.is_zero() {
            sleep(start_in).await;
        }
        let at = Instant::now();
        let late = (at - asked_at).saturating_sub(start_in);
        let window = Duration::from_micros(admitted.reply_window_us);
        if let Some(left) = wanted.left_of(window, late, self.time_to_send()) {
            admitted.upstream = self.as_listed(admitted.upstream);
            let grant = Grant {
                target: self.terms.target.clone(),
                id: admitted.grant,
                late_us: micros(late),
                send_within_us: micros(left),
                ..Grant::default()
            };
            return Ok(Some(Permit {
                grant: self.delegate.seal.write(&grant),
                at,
                send_within: left,
                admitted,
                is_ungated: false,
                is_prepaid: false,
            }));
        }
        self.late_grants += 1;
        if self.late_grants > LATE_GRANTS_MAX {
            self.give_up();
            let message = "the cluster's answers come too late for the call to be sent in time";
            return Err(WireError::new(Reason::Overloaded, message).retry_after(RETRY_HINT_MAX));
        }
        (self.own_delay, self.retry) = (late * 2, Retry::Due);
        if wanted.exceeds(window) {
            // Asking at once would make the answers later still.
            sleep(self.delegate.part_of(ASK_PAUSE_MAX)).await;
        }
        Ok(None)
    }
}

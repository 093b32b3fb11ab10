//! Counts what a lost cluster may have granted after its state was copied.

use super::Meters;
use crate::Micros;
use crate::estimate::Cost;
use crate::limits::HORIZON_MAX;
use crate::types::time::Time;

impl Meters {
    /// Counts a whole cap on top of the recorded use, in every limit with a period of at most `per_max`.
    ///
    /// Filling it up would not do: the recorded use expires sooner, and the lost cluster may have granted it again.
    pub(crate) fn assume_spent(&mut self, now: Time, per_max: Micros) {
        // The latest time at which a call that was granted until now is sent.
        let latest = now.after(HORIZON_MAX).after(self.reply_window_max());
        for meter in self
            .in_force
            .iter_mut()
            .filter(|it| it.limit.per <= per_max)
        {
            match &mut meter.window {
                Some(window) => window.add(latest, Cost::exact(meter.limit.cap)),
                None => {
                    let empty = latest.after(meter.margin.total(meter.limit.enforced_by));
                    meter.pacer.spend_until(empty.as_nanos());
                    meter.pacer.forbid_refunds(empty);
                }
            }
            self.last_start = self.last_start.max(latest);
            self.served = true;
        }
    }
}

//! How late after their starts the calls of a policy with accounts may be sent.

use crate::limits::PROVIDER_USUAL_PERIOD;
use crate::meters::MeterSet;
use crate::{DimensionName, Limit, LimitName, Micros, Policy, ScopedLimit};

/// The reply windows of a policy, which say how late after its granted start a call may be sent. They suit all its
/// limits together: those of the whole target, the scoped ones and the provider's. [`MeterSet`] computes the values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyWindows {
    /// How late after its granted start a call may be sent, if its caller asks for no reply window of its own.
    pub(crate) usual: Micros,
    /// The longest time after its granted start in which a call may be sent. A caller that asks for more gets this.
    pub(crate) longest: Micros,
    /// The shortest period of any limit that a provider enforces; `None` if there is no such limit.
    pub(crate) shortest_period: Option<Micros>,
}

impl ReplyWindows {
    /// Computes how late after their starts calls may be sent under a policy, by default and at most. `None` if the
    /// policy has neither scoped limits nor a provider.
    pub(crate) fn of(policy: &Policy) -> Option<ReplyWindows> {
        if policy.scoped_limits.is_empty() && policy.provider.is_none() {
            return None;
        }
        // Responses may later add limits with other periods. Those limits use the reply window that is computed here.
        let usual = policy.provider.as_ref().map(|_| PROVIDER_USUAL_PERIOD);
        let followed = policy.followed_limits().map(|it| it.per).chain(usual);
        let followed = followed.filter_map(|per| {
            let name = DimensionName::REQUESTS;
            Some(Limit::new(
                LimitName::new(name).ok()?,
                DimensionName::new(name).ok()?,
                1,
                per,
            ))
        });
        let limits = policy
            .limits
            .iter()
            .cloned()
            .chain(policy.scoped_limits.iter().map(ScopedLimit::as_limit))
            .chain(followed);
        let meters = MeterSet::unused(&with_limits(policy, limits.collect()));
        Some(ReplyWindows {
            usual: meters.reply_window(),
            longest: meters.reply_window_max(),
            shortest_period: meters.shortest_of_provider(),
        })
    }
}

/// A policy that serves only to set up meters. It has these `limits`, the timing settings `reply_window` and
/// `send_spread` of `policy`, and defaults for the rest.
pub(crate) fn with_limits(policy: &Policy, limits: Vec<Limit>) -> Policy {
    Policy {
        limits,
        reply_window: policy.reply_window,
        send_spread: policy.send_spread,
        ..Policy::default()
    }
}

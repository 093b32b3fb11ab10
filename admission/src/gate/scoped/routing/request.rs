//! A routed call as the choice sees it: the upstreams that match it, and the one that it is at so far.

use crate::accounts::AccountPositions;
use crate::gate::scoped::routing::Router;
use crate::gate::{Ask, Scoped};
use crate::limits::UPSTREAMS_MAX;
use crate::queue::ticket::{Presence, Ticket};
use crate::types::time::Time;
use crate::{
    LabelName, LabelValue, Labels, LeftOut, Policy, PriorityName, Refusal, Routing, Upstream,
};

const _: () = assert!(
    UPSTREAMS_MAX <= u32::BITS as usize,
    "each upstream has a bit"
);

/// A call that needs an upstream.
pub(crate) struct Request<'a> {
    pub(super) ask: &'a Ask<'a>,
    /// The call's [stem](crate::accounts::Accounts::stem), with the bounds that its caller has named and no prices.
    pub(super) stem: &'a Scoped,
    pub(super) routing: &'a Routing,
    /// The upstreams that the ask lists and that serve the call at a price, in the policy's order; at least one.
    pub(super) matching: Vec<Matching<'a>>,
    /// A bit for the position in the policy of each of these.
    pub(super) bits: u32,
    /// The name of the label `provider`.
    pub(super) label: LabelName,
    /// When the call first asked.
    pub(super) asked_at: Time,
    pub(super) anchor: Option<Anchor<'a>>,
    /// Unless its caller asks, the call's ticket. It then has exactly the cost that it has in the queues.
    pub(super) ticket: Option<&'a Ticket>,
}

/// An upstream that matches a call.
#[derive(Clone, Copy)]
pub(super) struct Matching<'a> {
    pub(super) upstream: &'a Upstream,
    /// The key of its provider account for the call's model.
    pub(super) key: u128,
}

/// The upstream at which a call has its place or its unused grant.
#[derive(Clone, Copy)]
pub(super) struct Anchor<'a> {
    pub(super) name: &'a LabelValue,
    /// True if the call stays there however long it would wait, as long as that is a candidate.
    pub(super) is_fixed: bool,
}

impl Request<'_> {
    /// The call's labels at an upstream.
    pub(super) fn labels_at(&self, upstream: &Upstream) -> Labels {
        (self.stem.route.labels).with(&self.label, &upstream.name)
    }
}

/// Why an upstream does not match a call; `None` if it does.
pub(super) fn mismatch(
    policy: &Policy,
    upstream: &Upstream,
    routing: &Routing,
    (priority, labels): (&PriorityName, &Labels),
) -> Option<LeftOut> {
    if !routing.upstreams.contains(&upstream.name) {
        Some(LeftOut::NotListed)
    } else if !upstream.serves_model(labels.named(LabelName::MODEL)) {
        Some(LeftOut::Model)
    } else if !upstream.selects(priority, labels) {
        Some(LeftOut::Only)
    } else {
        (!policy.can_bill_at(upstream, labels)).then_some(LeftOut::Price)
    }
}

/// The refusal of a call that no upstream matches, by the one that came `closest`.
fn refusal(policy: &Policy, labels: &Labels, closest: LeftOut) -> Refusal {
    match policy.priced_label().filter(|_| closest == LeftOut::Price) {
        Some(label) => Refusal::PriceUnknown {
            label: label.clone(),
            value: labels.get(label).cloned(),
        },
        None => Refusal::NoUpstream {
            cause: closest,
            model: labels.named(LabelName::MODEL).cloned(),
        },
    }
}

impl Router<'_> {
    /// The request of a routed ask, whose scope is its `stem`.
    ///
    /// # Errors
    /// [`Refusal::NoUpstream`] or [`Refusal::PriceUnknown`] if no upstream matches the call.
    pub(crate) fn request<'a>(
        &'a self,
        now: Time,
        (ask, stem): (&'a Ask<'a>, &'a Scoped),
        routing: &'a Routing,
    ) -> Result<Request<'a>, Refusal> {
        let (policy, labels) = (self.policy, &stem.route.labels);
        let mut matching = Vec::with_capacity(routing.upstreams.len());
        let (mut bits, mut closest) = (0u32, LeftOut::NotListed);
        for (position, upstream) in (0..u32::BITS).zip(&policy.upstreams) {
            if let Some(cause) = mismatch(policy, upstream, routing, (ask.member.priority, labels))
            {
                closest = closest.max(cause);
                continue;
            }
            bits |= 1u32.rotate_left(position);
            let key = self.accounts.upstream_key(&upstream.name, labels);
            matching.push(Matching { upstream, key });
        }
        let label = LabelName::new(LabelName::PROVIDER).ok();
        let label = label.filter(|_| !matching.is_empty());
        let routed = self.planner.calls.routed_of(ask.id.key);
        Ok(Request {
            ask,
            stem,
            routing,
            label: label.ok_or_else(|| refusal(policy, labels, closest))?,
            matching,
            bits,
            asked_at: routed.map_or(now, |it| it.asked_at),
            anchor: self.anchor(ask),
            ticket: None,
        })
    }

    fn anchor(&self, ask: &Ask<'_>) -> Option<Anchor<'_>> {
        let admission = self.planner.calls.get(ask.id.key)?;
        let Some(ticket) = admission.ticket() else {
            // An unused grant is given again or replaced. Its own charge must not drive the call away from its upstream.
            let id = admission
                .grant()
                .filter(|_| admission.attempt == ask.id.attempt)?;
            return Some(Anchor {
                name: self.planner.grants.live(id)?.debits.as_ref()?.upstream()?,
                is_fixed: true,
            });
        };
        let positions = ticket.positions.as_deref()?;
        let is_fixed = self.planner.calls.is_duplicate(ask.id);
        let has_place = ticket.presence != Presence::Lapsed && self.has_reached_upstream(positions);
        let name = positions.labels.named(LabelName::PROVIDER)?;
        (is_fixed || has_place).then_some(Anchor { name, is_fixed })
    }

    /// False while a call waits for an earlier account, such as its tenant's. Its upstream is then chosen anew each time.
    fn has_reached_upstream(&self, positions: &AccountPositions) -> bool {
        let is_upstreams = |stop| self.accounts.is_upstreams(stop);
        positions.blocked_at().is_none_or(is_upstreams)
            || positions.places.iter().any(|it| it.stop.is_providers())
    }
}

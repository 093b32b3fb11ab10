//! Chooses again for routed calls whose callers are away.

use super::Router;
use super::choice::Choice;
use super::request::{Anchor, Request};
use crate::accounts::{QueueId, Routed, Walk};
use crate::calls::{AdmissionKey, AskId};
use crate::gate::scoped::ScopedCall;
use crate::gate::waiting::Appointment;
use crate::gate::{Ask, Scoped, Target};
use crate::limits::{MOVE_CHECK_EVERY, WALK_EVERY, WALK_STEPS_MAX};
use crate::queue::order::OrderKey;
use crate::types::time::Time;
use crate::{LabelName, Labels};

impl Target {
    /// Moves a waiting routed call as far as it gets now, at the upstream that is now its best. A call that no upstream of a new
    /// policy matches loses its place, and its caller learns why when it asks.
    pub(in crate::gate::scoped) fn reroute_routed(
        &mut self,
        now: Time,
        key: AdmissionKey,
        (labels, routed): (&Labels, &Routed),
    ) {
        self.with_waiting(key, labels, |target, call, _| {
            match target.router().choose_again(now, call, routed) {
                Some(choice) => target.follow_choice(now, call, routed, choice),
                None => target.drop_ticket(now, key),
            }
        });
    }

    /// Looks for a call that should leave a queue for another upstream, and moves it. That is the first of each priority, or
    /// any while the upstream is held or down. Without one, returns when to look again.
    pub(in crate::gate::scoped) fn move_next(
        &mut self,
        now: Time,
        id: QueueId,
    ) -> Result<(), Time> {
        let queues = self.accounts.queues();
        let first = queues.next_movable(id, None);
        let labels = first.and_then(|(_, key)| self.calls.labels_of(key));
        let is_stalled = labels.is_some_and(|it| self.accounts.is_stalled(now, it));
        let mut walk = queues.walk(id);
        if walk.is_stalled != is_stalled {
            walk = Walk {
                is_stalled,
                ..Walk::default()
            };
        }
        if now < walk.at {
            return Err(walk.at);
        }
        let has_moved = self.walk_on(now, id, &mut walk);
        self.accounts.queues_mut().set_walk(id, walk);
        has_moved.then_some(()).ok_or(walk.at)
    }

    /// Takes the next steps of a walk. True if it has stopped because a call has moved.
    fn walk_on(&mut self, now: Time, id: QueueId, walk: &mut Walk) -> bool {
        for _ in 0..WALK_STEPS_MAX {
            let next = self.accounts.queues().next_movable(id, walk.after);
            let Some(((rank, place), key)) = next else {
                let pause = if walk.is_stalled {
                    WALK_EVERY
                } else {
                    MOVE_CHECK_EVERY
                };
                (walk.after, walk.at) = (None, now.after(pause));
                return false;
            };
            if self.move_if_better(now, key) {
                return true;
            }
            walk.after = Some((
                rank,
                if walk.is_stalled {
                    place
                } else {
                    OrderKey::LAST
                },
            ));
        }
        // The rest is left to later entries of the log, so that a long queue in which nobody gains delays no other.
        walk.at = now.after(1);
        false
    }

    fn move_if_better(&mut self, now: Time, key: AdmissionKey) -> bool {
        let known = self.calls.labels_of(key).zip(self.calls.routed_of(key));
        let Some((labels, routed)) = known.map(|(labels, it)| (labels.clone(), it.clone())) else {
            return false;
        };
        let mut has_moved = false;
        self.with_waiting(key, &labels, |target, call, _| {
            let choice = target.router().choose_again(now, call, &routed);
            if let Some(choice) = choice.filter(|it| it.chosen.scoped.route.labels != labels) {
                target.follow_choice(now, call, &routed, choice);
                has_moved = true;
            }
        });
        has_moved
    }

    /// Gives a waiting call its places at the upstream of a choice. If that is another than it `was` at, its caller is woken,
    /// whose timer was set for the old wait.
    fn follow_choice(&mut self, now: Time, old: &ScopedCall<'_>, was: &Routed, choice: Choice) {
        let mut chosen = choice.chosen;
        let has_moved = chosen.upstream() != old.route.labels.named(LabelName::PROVIDER);
        if let Some(routed) = &mut chosen.scoped.route.routed {
            routed.moved_at = has_moved.then_some(now).or(was.moved_at);
        }
        let Some(appointment) = self.calls.ticket(old.key).map(Appointment::of) else {
            return;
        };
        let (route, claim) = (&chosen.scoped.route, &chosen.claim);
        let blocked_at = (route.stops.iter()).position(|it| Some(*it) == chosen.blocked_at);
        let call = ScopedCall {
            route,
            claim,
            ..*old
        };
        self.keep_places(now, &call, blocked_at, appointment);
    }
}

impl Router<'_> {
    /// The choice for a waiting call; `None` if no upstream matches it.
    fn choose_again(&self, now: Time, call: &ScopedCall<'_>, routed: &Routed) -> Option<Choice> {
        let (member, labels) = (call.member, &call.route.labels);
        let stem = Scoped {
            route: (self.accounts).stem(member.tenant, member.priority, labels),
            bill: None,
            least: None,
            stated: routed.stated,
        };
        let admission = self.planner.calls.get(call.key)?;
        let ask = Ask {
            // This stands for the caller's next ask.
            id: AskId {
                key: call.key,
                owner: Default::default(),
                attempt: admission.attempt,
                ask: admission.ask.saturating_add(1),
            },
            member,
            body: admission.body,
            bounds: routed.stated,
            is_guess: false,
            is_for_many: false,
            deadline: None,
            wake: false,
            window: None,
            calls: 0,
            scoped: Some(&stem),
            sends_heartbeats: false,
            confined_cost: None,
            needs_answer: false,
        };
        let request = self.request(now, (&ask, &stem), &routed.routing).ok()?;
        // Two calls that each push the other back could otherwise move for ever.
        let has_just_moved = (routed.moved_at).is_some_and(|at| now.since(at) < MOVE_CHECK_EVERY);
        let anchor = request.anchor.map(|it| Anchor {
            is_fixed: has_just_moved,
            ..it
        });
        let request = Request {
            asked_at: routed.asked_at,
            anchor,
            ticket: admission.ticket(),
            ..request
        };
        self.choose(now, &request).ok()
    }
}

//! Chooses the upstream of a routed call, in the same operation that decides when it may start.
//!
//! An upstream is a value of the label `provider`, and routing fills that label in. The call then has an ordinary route, and
//! waits in that upstream's own fair queue, so learned limits, holds, slots, deadlines and sleeping callers need nothing new.
//!
//! | file | what it decides |
//! |---|---|
//! | `request.rs` | which upstreams match a call, and where the call is so far |
//! | `home.rs` | which of them has the call's prompt cached |
//! | `candidate.rs` | in which order they are looked at, and what each offers the call |
//! | `shortlist.rs` | which of them need no closer look |
//! | `choice.rs` | which of them wins |
//! | `moves.rs` | when the sweep moves a call that waits |
//! | `explain.rs` | what operators see of the choice |
//!
//! # Invariants
//!
//! - A choice changes nothing. A call is charged only at the upstream of its grant, by the steps that charge any call.
//! - A move keeps a call's serial number, and its places in the accounts that do not depend on the upstream.
//! - A call that fits its upstream does not move, unless that is down, no longer a candidate, or too late for its deadline.

mod candidate;
mod choice;
mod explain;
mod home;
mod moves;
mod request;
mod shortlist;

use crate::accounts::Accounts;
use crate::gate::ask::duplicate::Recognised;
use crate::gate::{Ask, Journal, Planner, Target};
use crate::types::time::Time;
use crate::{AdmitOutcome, GrantId, LabelName, Policy, Rejected};
use choice::Choice;

/// A read-only view of a target that says which upstream a call should go to.
pub(crate) struct Router<'a> {
    planner: Planner<'a>,
    policy: &'a Policy,
    accounts: &'a Accounts,
}

impl Target {
    pub(crate) fn router(&self) -> Router<'_> {
        Router {
            planner: self.planner(),
            policy: self.policies.settings(),
            accounts: &self.accounts,
        }
    }

    /// Answers a routed ask with the upstream of its `choice`. A grant gets the id `id`.
    ///
    /// If the ask undoes a late grant, `instead` may name a better choice. Until then, the call's own charge hides its true wait.
    pub(crate) fn ask_routed(
        &mut self,
        now: Time,
        id: GrantId,
        (ask, choice): (&Ask<'_>, &Choice),
        instead: impl FnOnce(&Target) -> Option<Choice>,
        journal: Journal<'_>,
    ) -> AdmitOutcome {
        let is_new = !self.calls.is_duplicate(ask.id);
        let mut there = self.router().at_choice(ask, choice);
        let recognised = self.recognise(now, &there, journal);
        let is_late = matches!(recognised, Recognised::Late { .. });
        let other = (is_late && self.rules.keeps_deadlines_elsewhere()).then(|| instead(self));
        let other = other.flatten();
        if let Some(other) = &other {
            there = self.router().at_choice(ask, other);
        }
        let choice = other.as_ref().unwrap_or(choice);
        let answer = self.answer(now, id, &there, recognised);
        let is_void = matches!(
            answer,
            AdmitOutcome::Rejected(Rejected::Stale | Rejected::IdConflict)
        );
        if !is_new || is_void {
            return answer;
        }
        if choice.chosen.is_probe
            && let AdmitOutcome::Admitted(admitted) = &answer
        {
            let (route, start) = (&choice.chosen.scoped.route, now.after(admitted.start_in));
            self.accounts.note_probe(now, route, start);
        }
        // A search raises a cap only while calls wait for it. Without this, an upstream that reports no limits would stay at its
        // first cap for as long as another takes what it cannot.
        for candidate in &choice.others {
            if let Some(stop) = candidate.blocked_at.filter(|_| candidate.fits) {
                let (route, claim) = (&candidate.scoped.route, &candidate.claim);
                let call = self.planner().call(ask, route, claim);
                let waiter = call.waiter(self.policies.settings());
                self.accounts.note_blocked(now, &waiter, stop);
            }
        }
        answer
    }
}

impl Router<'_> {
    /// The answer to a routed dry run.
    pub(crate) fn ask_dry_routed(&self, now: Time, ask: &Ask<'_>, choice: &Choice) -> AdmitOutcome {
        naming_upstream(
            self.planner.ask_dry(now, &self.at_choice(ask, choice)),
            choice,
        )
    }

    /// An ask as it is at the upstream of its `choice`.
    fn at_choice<'a>(&self, ask: &Ask<'a>, choice: &'a Choice) -> Ask<'a> {
        let bounds = choice.chosen.bounds;
        Ask {
            bounds,
            is_guess: bounds.lower != bounds.upper
                && self.planner.fair_queue.usage_of_all().has_to_guess(&bounds),
            scoped: Some(&choice.chosen.scoped),
            ..*ask
        }
    }
}

/// Adds the upstream to the answer of a dry run, which has no grant to take it from.
fn naming_upstream(mut answer: AdmitOutcome, choice: &Choice) -> AdmitOutcome {
    if let AdmitOutcome::Admitted(admitted) = &mut answer {
        let labels = &choice.chosen.scoped.route.labels;
        admitted.upstream = labels.named(LabelName::PROVIDER).cloned();
    }
    answer
}

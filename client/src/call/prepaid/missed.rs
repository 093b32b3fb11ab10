//! A call of a hot key that has found no cached grant: it waits for the next grant, or sends the key's first ask.

use super::HotKey;
use super::task::note;
use crate::call::CheckedCall;
use crate::call::attempt::AttemptDriver;
use crate::clock::micros;
use crate::lock::lock;
use crate::prepaid::{Ask, AskId, Costs, Permit, Refusal, WaiterId};
use crate::{Answer, Call, Deferral, Error, Guard, Ticket};
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// Each way on gives `None` if the call has to ask singly after all.
pub(crate) struct Missed {
    key: Arc<HotKey>,
    costs: Costs,
    /// The key's first ask, if this call is to send it, until that ask has ended.
    first: Option<Box<Ask>>,
    /// The call's place while it waits for a prepaid grant, and the channel on which its permit comes.
    place: Option<(WaiterId, oneshot::Receiver<Permit>)>,
}

impl Missed {
    /// Boxed, since most calls miss nothing and need no room for it.
    pub(crate) fn new(key: Arc<HotKey>, costs: Costs, first: Option<Box<Ask>>) -> Box<Missed> {
        Box::new(Missed {
            key,
            costs,
            first,
            place: None,
        })
    }

    /// Waits as [`crate::Client::admit_wait`] does.
    pub(crate) async fn wait(
        mut self: Box<Self>,
        call: &Call,
        deadline_at: Option<Instant>,
    ) -> Result<Option<Guard>, Error> {
        if self.first.is_none() {
            let permit = match deadline_at {
                Some(at) if at <= Instant::now() => return Err(Error::DeadlinePassed),
                Some(at) => timeout_at(at, self.permit(Some(at))).await,
                None => Ok(self.permit(None).await),
            };
            if let Some(permit) = permit.map_err(|_| Error::DeadlinePassed)? {
                return Ok(Some(self.key.clone().guard(permit, call, deadline_at)));
            }
        }
        let Some((ask, attempt)) = self.first_attempt(call, deadline_at) else {
            return Ok(None);
        };
        match attempt.wait_with(|it| note(&self.key, ask, it)).await {
            Ok(guard) => Ok(self.granted(ask, guard, call, deadline_at)),
            // The rejection may be due to the size of the ask, so a single call may still be admitted.
            Err(Error::Rejected(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Decides as [`crate::Client::try_admit`] does. Only an ask of its own can give a call a place in the queue.
    pub(crate) async fn decide(
        mut self: Box<Self>,
        call: &Call,
        deadline_at: Option<Instant>,
    ) -> Result<Option<Answer>, Error> {
        let Some((ask, mut attempt)) = self.first_attempt(call, deadline_at) else {
            return Ok(None);
        };
        Ok(match attempt.decide().await? {
            Answer::Admitted(guard) => {
                let guard = self.granted(ask, guard, call, deadline_at);
                guard.map(Answer::Admitted)
            }
            Answer::Rejected(_) => None,
            Answer::Deferred(deferral) => {
                attempt.abandon();
                // Without an answer, the time for one decision is used up.
                let ticket = Ticket {
                    held: deferral.ticket.held,
                    ..Ticket::new(&self.key.owner.shared.rng)
                };
                let is_local = deferral.is_local();
                is_local.then_some(Answer::Deferred(Deferral { ticket, ..deferral }))
            }
        })
    }
    /// Waits for a permit on a prepaid grant. Returns `None` if the call has to ask, singly or as the first.
    async fn permit(&mut self, deadline_at: Option<Instant>) -> Option<Permit> {
        let mut place = None;
        loop {
            let (sender, receiver) = oneshot::channel();
            let left = deadline_at.map(|at| at.saturating_duration_since(Instant::now()));
            let joined = self.key.with(|cache, now| {
                let deadline_at = left.map(|left| now.saturating_add(micros(left)));
                cache.wait(place, self.costs, deadline_at, sender)
            });
            // Only a cache that has ended takes no waiter.
            let (id, receiver) = self.place.insert((joined?, receiver));
            place = Some(*id);
            let permit = receiver.await;
            self.place = None;
            let permit = permit.ok()?;
            // This task may have waited long for its turn to run.
            if self.key.with(|cache, now| cache.check(&permit, now)) {
                return Some(permit);
            }
            lock(&self.key.owner.shared.counts).late_answers += 1;
            self.key.give_back(permit);
        }
    }

    fn first_attempt(
        &self,
        call: &Call,
        deadline_at: Option<Instant>,
    ) -> Option<(AskId, AttemptDriver)> {
        let (ask, owner) = (self.first.as_ref()?, self.key.owner.clone());
        // With the call's own id, its next attempt would end the grant of all.
        let (target, request) = (self.key.target.clone(), ask.request.clone());
        let mut checked = CheckedCall::for_refill(target, request, &owner.shared.rng);
        checked.handling.traceparent = call.handling.traceparent.clone();
        let attempt = AttemptDriver::new(owner, Arc::new(checked), None, deadline_at);
        Some((ask.id, attempt))
    }

    /// The call's guard, after the first ask has got one.
    fn granted(
        &mut self,
        ask: AskId,
        guard: Guard,
        call: &Call,
        deadline_at: Option<Instant>,
    ) -> Option<Guard> {
        match self.key.refill(ask, guard) {
            None => {
                self.first = None;
                let permit = self.key.with(|cache, now| cache.take(&self.costs, now))?;
                Some(self.key.clone().guard(permit, call, deadline_at))
            }
            Some(guard) if guard.is_refill() => {
                guard.not_sent_later();
                None
            }
            Some(guard) => {
                if !guard.is_ungated() {
                    self.key
                        .with(|cache, now| cache.refused(ask, Refusal::Ordinary, now));
                    self.key.warn_once(
                        "the policy has `prepaid = false`, they need a slot, are below a strict priority or can start on their \
                         branch's block, the feature level is below 4, or the principal is confined to a tenant, which \
                         `weir ctl access set NAME --trusted` ends",
                    );
                }
                Some(guard)
            }
        }
    }
}

impl Drop for Missed {
    fn drop(&mut self) {
        if let Some(ask) = self.first.take() {
            self.key
                .with(|cache, now| cache.refused(ask.id, Refusal::Failed, now));
        }
        if let Some((place, mut receiver)) = self.place.take() {
            self.key.with(|cache, _| cache.leave(place));
            // From here on, the task gives back a permit that it cannot send.
            receiver.close();
            if let Ok(permit) = receiver.try_recv() {
                self.key.give_back(permit);
            }
        }
    }
}

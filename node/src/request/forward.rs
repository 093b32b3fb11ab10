//! Takes a request to the leader of its shard, for a caller that cannot follow a hint.
//!
//! This file decides where to try and when to give up; the [`Forwarder`](crate::region::link::Forwarder) carries each try.
//! A try is repeated only after an error that says that nothing happened and that another node may lead. A request makes one
//! hop, or two if this node lacks its link to the leader: see [`Hop`].

use super::path::Destination;
use super::submission::Submission;
use super::{Context, Handler};
use crate::limits::{
    FORWARD_ANSWER_WAIT_MAX, FORWARD_LEADER_WAIT_MAX, FORWARD_PAUSE, FORWARD_TRIES_MAX,
};
use crate::operation::{Answered, Remarks, meaning_of};
use crate::region::link::{Forwarded, Hop, Room};
use crate::shards::batch::SubmitError;
use crate::shards::error::wire_error;
use tokio::time::{Instant, timeout_at};
use weir_admission::{Operation, ShardId, WorkerOperation};
use weir_proto::error::{Reason, Retry, WireError};
use weir_raft::{Group, NodeId};

impl Handler {
    /// The answers to a submission from its branch or from its shard's leader, which may be this node.
    pub(super) async fn forward(
        &self,
        context: &Context,
        destination: Destination,
        submission: Submission,
        arrived: Instant,
    ) -> Result<Vec<Answered>, WireError> {
        if destination == Destination::Branch {
            let answers = self
                .hand_to_branch(submission.clone(), context.deadline)
                .await;
            // A branch that has no room for another target, or is stopping, sends its workers to the leader.
            if !answers.iter().all(|it| it.as_ref().is_err_and(is_redirect)) {
                return Ok(answers);
            }
        }
        let shard = submission.shard;
        let decided = self.find_leader(context, submission, arrived).await;
        decided.map_err(|error| self.shards.blame_overload(shard, error))
    }

    /// Offers a submission to one leader after the other, until one answers.
    async fn find_leader(
        &self,
        context: &Context,
        submission: Submission,
        arrived: Instant,
    ) -> Result<Vec<Answered>, WireError> {
        let group = self.shards.groups().group(submission.shard);
        let group = group.ok_or_else(no_leader)?;
        let mut leadership = group.leadership();
        let give_up_at = earlier(context.deadline, arrived + FORWARD_LEADER_WAIT_MAX);
        // Taken only once the request has to wait or to leave this node.
        let mut room = None;
        let (mut tries, mut hint) = (0, None);
        while tries < FORWARD_TRIES_MAX {
            leadership.mark_unchanged();
            let follows_hint = hint.is_some();
            let leader = hint.take().or_else(|| group.route().leader);
            let former = leader.or_else(|| leadership.borrow().leader);
            if let Some(hop) = self.hop_for(submission.shard, leader, former) {
                tries += 1;
                let tried = if hop.node() == self.shards.identity().node {
                    self.try_here(context, &submission, arrived).await
                } else {
                    let room = self.room_for(&submission, &mut room)?;
                    self.try_at(hop, context, &submission, give_up_at, room)
                        .await
                };
                let is_detour = matches!(hop, Hop::Through(_));
                if is_detour && tried.as_ref().is_err_and(is_dead_end) {
                    self.forwarder.detours.failed(hop, submission.shard, former);
                }
                match tried {
                    // A node of 1.1 names the leader that is out of reach, and an older one takes no such request.
                    Err(error)
                        if is_detour
                            && (is_redirect(&error) || error.reason == Reason::RulesTooOld) => {}
                    // During a transfer two nodes may name each other, so only every other hint is followed at once.
                    Err(error) if is_redirect(&error) => {
                        hint = error
                            .leader
                            .filter(|_| !follows_hint)
                            .map(|it| NodeId(it.node_id));
                    }
                    done => return done,
                }
            }
            if hint.is_none() {
                self.room_for(&submission, &mut room)?;
                if !self.forwarder.rooms.may_wait() {
                    break;
                }
                let until = give_up_at.min(Instant::now() + FORWARD_PAUSE);
                if let Ok(Err(_ended)) = timeout_at(until, leadership.changed()).await {
                    return Err(self.failure(submission.shard, SubmitError::Stopped));
                }
            }
            if Instant::now() >= give_up_at {
                break;
            }
        }
        Err(no_leader())
    }

    /// The way to a shard's `leader`, which may be unknown. `former` is the last one that this node has known.
    fn hop_for(
        &self,
        shard: ShardId,
        leader: Option<NodeId>,
        former: Option<NodeId>,
    ) -> Option<Hop> {
        let detours = &self.forwarder.detours;
        let around = || {
            (!self.shards.is_stalled(shard))
                .then(|| detours.around(shard, former))
                .flatten()
        };
        let direct = (leader.filter(|it| !detours.stalls(*it))).and_then(|it| detours.direct(it));
        direct.or_else(around).or(leader.map(Hop::To))
    }

    /// The shard's leader, if it is known and not this node.
    pub(super) fn other_leader(&self, shard: ShardId) -> Option<NodeId> {
        let leader = self.shards.groups().group(shard)?.route().leader;
        leader.filter(|it| *it != self.shards.identity().node)
    }

    /// Offers a submission to the leader once, for a node that cannot reach it. That node repeats it if necessary.
    pub(super) async fn pass_on(
        &self,
        leader: NodeId,
        context: &Context,
        mut submission: Submission,
    ) -> Result<Vec<Answered>, WireError> {
        let hop = self.forwarder.detours.direct(leader);
        let hop = hop.ok_or_else(|| WireError::not_leader(None))?;
        for operation in &mut submission.operations {
            // A wake would end at this node, so the caller has to be told when to return.
            if let Operation::Worker(WorkerOperation::Admit(ask)) = operation {
                ask.wake = false;
            }
        }
        let room = self.forwarder.rooms.reserve(&submission.operations)?;
        let send_by = self.answer_by(context)?;
        self.try_at(hop, context, &submission, send_by, &room).await
    }

    /// The submission's room, which is reserved if it has none yet.
    fn room_for<'a>(
        &self,
        submission: &Submission,
        room: &'a mut Option<Room>,
    ) -> Result<&'a Room, WireError> {
        if let Some(room) = room {
            return Ok(room);
        }
        let reserved = self.forwarder.rooms.reserve(&submission.operations);
        let group = self.shards.groups().group(submission.shard);
        match reserved {
            Ok(reserved) => Ok(room.insert(reserved)),
            Err(full) if group.is_some_and(Group::has_leader) => Err(full),
            // Requests pile up behind a leader that hangs, and `OVERLOADED` would hide the outage.
            Err(_) => Err(no_leader()),
        }
    }

    /// When to stop waiting for the answer to a try that begins now; an error if that time has passed.
    fn answer_by(&self, context: &Context) -> Result<Instant, WireError> {
        let now = Instant::now();
        let answer_by = earlier(context.deadline, now + FORWARD_ANSWER_WAIT_MAX);
        if answer_by <= now {
            return Err(wire_error(SubmitError::Expired, &self.shards));
        }
        Ok(answer_by)
    }

    /// Has this node decide a submission.
    async fn try_here(
        &self,
        context: &Context,
        submission: &Submission,
        arrived: Instant,
    ) -> Result<Vec<Answered>, WireError> {
        let answer_by = self.answer_by(context)?;
        let decided = self.decide(
            submission.clone(),
            arrived,
            context.deadline,
            &self.own_waiters,
        );
        let decided = timeout_at(answer_by, decided).await;
        decided.unwrap_or_else(|_| Err(self.failure(submission.shard, SubmitError::Unknown)))
    }

    /// Has another node decide a submission, if it can be sent there by `send_by`.
    async fn try_at(
        &self,
        hop: Hop,
        context: &Context,
        submission: &Submission,
        send_by: Instant,
        room: &Room,
    ) -> Result<Vec<Answered>, WireError> {
        let mut operations = submission.operations.clone();
        let all = operations.iter_mut().zip(&submission.metadata);
        let remarks = Vec::from_iter(all.map(|(operation, metadata)| {
            Remarks::for_passing_on(&self.shards, operation, metadata, submission.address)
        }));
        let request = Forwarded {
            shard: submission.shard,
            operations: &operations,
            remarks: &remarks,
            credential: context.caller.credential(),
            send_by,
            answer_by: self.answer_by(context)?,
        };
        let answers = self.forwarder.send(hop, request, room).await;
        let answers = answers.inspect_err(|error| {
            if error.reason == Reason::Overloaded {
                self.shards.note_refusal_by_leader(submission.shard);
            }
        })?;
        // An older leader does not tell what a response means.
        let meaning = operations.first().and_then(meaning_of);
        let answers = answers.into_iter().map(|it| Ok(it?.or_meaning(meaning)));
        Ok(answers.collect())
    }
}

/// True if nothing happened, and another node may be able to decide.
fn is_redirect(error: &WireError) -> bool {
    error.reason.retry() == Retry::AtLeader
}

/// True if another detour might have done better.
fn is_dead_end(error: &WireError) -> bool {
    is_redirect(error) || matches!(error.reason, Reason::RulesTooOld | Reason::OutcomeUnknown)
}

/// Turns "ask another node" into "ask again later". A node also says the former while it catches up after its start.
pub(super) fn without_redirect(error: WireError) -> WireError {
    if error.reason != Reason::NotLeader {
        return error;
    }
    WireError::new(Reason::NoQuorum, error.message)
        .retry_after(error.retry_after.unwrap_or(FORWARD_PAUSE))
}

fn no_leader() -> WireError {
    let message = "this node cannot reach a leader of the shard; nothing happened";
    WireError::new(Reason::NoQuorum, message).retry_after(FORWARD_PAUSE)
}

fn earlier(deadline: Option<Instant>, limit: Instant) -> Instant {
    deadline.map_or(limit, |deadline| deadline.min(limit))
}

//! Gives an election the time that it needs on slow disks and links.
//!
//! From a candidate's first request to its first commit, five writes follow each other, and each may wait for the sync before its
//! own. openraft's timeouts are fixed, so on a slow cluster every voter would campaign again before that is over.
//!
//! Every campaign begins with a pre-vote, which Weir's transport can refuse. A node *backs* the candidate to which it has given a
//! pre-vote or its vote, which may be itself. For as long as the next step of that election can take, it neither asks for pre-votes
//! nor gives one to anybody else. That time follows the measured [latency](super::latency), and grows with each term that
//! commits nothing. In the first term of an election on a healthy cluster, it is shorter than the election timeout. A candidate that
//! can no longer win stops backing itself at once, whereas its voters wait out that time, unless it has restarted.
//!
//! Where a candidate [needs every voter](Election::needs_all) that answers, a node that has given only a pre-vote may give another.
//!
//! On slow links, pre-votes are also refused while a follower awaits its next heartbeat, or a leader [expects](Rest::expects_quorum)
//! its quorum. If disks are slow too, the followers of a large group [take turns](Election::awaits_turn) to ask for them.
//!
//! Votes are never refused here, so none of this bears on safety.

use super::failover::succession;
use super::latency::Latencies;
use super::leader_contact::LeaderContact;
use super::rest::Rest;
use crate::NodeId;
use crate::limits::{
    ELECTION_BACKOFF_DOUBLINGS_MAX, LEASE_ROUND_TRIPS, SYNC_AWAITED_MAX, SYNC_SLOW,
    TURN_KEPT_LEASES, WRITE_SYNCS,
};
use crate::membership::catalog::GroupId;
use crate::membership::peer_view::PeerView;
use crate::types::{LogId, Vote, VoteRequest, VoteResponse};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// One group's part in elections. Shared with its peer clients, which exist before the group's handle does. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Election(Arc<Inner>);

struct Inner {
    own: NodeId,
    group: GroupId,
    rest: Rest,
    contact: LeaderContact,
    latencies: Latencies,
    peer_view: PeerView,
    ballot: Mutex<Ballot>,
}

/// Orders requests for pre-votes that cross, and would split the vote. The longer log goes first, and then the lower number.
type Precedence = (Option<LogId>, Reverse<NodeId>);

fn precedence(request: &VoteRequest) -> Precedence {
    (request.last_log_id, Reverse(candidate(request.vote)))
}

/// Whom this node backs.
#[derive(Default)]
struct Ballot {
    /// The core's latest vote that was seen here.
    vote: Option<Vote>,
    /// The candidate, and when its election last made progress.
    backed: Option<(NodeId, Instant)>,
    /// True while that candidate has got only a pre-vote here, and has not asked for the vote. It may have failed to get enough.
    awaits_request: bool,
    /// The vote that a candidate has requested, unless the core has refused it.
    requested: Option<Vote>,
    /// The last candidate to have requested one, and the number of its process's run.
    requester: Option<(NodeId, u64)>,
    /// Those who have got a pre-vote in this term. Each is backed once, or one that cannot win would hold up the others for ever.
    pre_voted: BTreeSet<NodeId>,
    /// The last request for pre-votes that this node has sent or granted, and when, until an election follows it.
    claim: Option<(Instant, Precedence)>,
    /// The peers that have yet to answer such a request of this node, once for each.
    asked: Vec<NodeId>,
    /// The last vote for this node that each peer has refused.
    refused: BTreeMap<NodeId, Vote>,
    /// From the first to the last of this node's recent attempts to campaign, where followers take turns.
    attempts: Option<Range<Instant>>,
    /// When the core learned that the candidate of its latest vote has won.
    won_at: Option<Instant>,
}

impl Ballot {
    /// Backs the candidate of a new vote. The vote that a core starts with is no news. A core also adopts the higher vote in a peer's
    /// answer, whose candidate may have too short a log to win, and is therefore not backed.
    fn follow(&mut self, own: NodeId, vote: Vote) {
        let term = vote.leader_id.term;
        if let Some(old) = self.vote {
            if vote == old || term < old.leader_id.term {
                return;
            }
            let is_chosen =
                vote.committed || candidate(vote) == own || self.requested == Some(vote);
            self.backed = is_chosen.then(|| (candidate(vote), Instant::now()));
            (self.claim, self.awaits_request) = (None, false);
            (self.attempts, self.won_at) = (None, vote.committed.then(Instant::now));
            self.pre_voted.retain(|_| term == old.leader_id.term);
        }
        self.vote = Some(vote);
    }

    fn request(&mut self, vote: Vote, run: u64) {
        (self.requested, self.requester) = (Some(vote), Some((candidate(vote), run)));
        self.awaits_request &= self.backed.is_none_or(|it| it.0 != candidate(vote));
    }
}

fn candidate(vote: Vote) -> NodeId {
    NodeId(vote.leader_id.voted_for)
}

/// A request for a pre-vote to a peer, until it is answered or given up.
pub(crate) struct Asking<'a>(&'a Election, NodeId);

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        let asked = &mut self.0.ballot().asked;
        if let Some(position) = asked.iter().position(|it| *it == self.1) {
            asked.swap_remove(position);
        }
    }
}

impl Election {
    pub(crate) fn new(
        own: NodeId,
        group: GroupId,
        rest: Rest,
        latencies: Latencies,
        peer_view: PeerView,
    ) -> Self {
        Election(Arc::new(Inner {
            own,
            group,
            rest,
            contact: LeaderContact::default(),
            latencies,
            peer_view,
            ballot: Mutex::default(),
        }))
    }

    pub(crate) fn contact(&self) -> &LeaderContact {
        &self.0.contact
    }

    /// The group's [round trip](Latencies::round_trip).
    pub(crate) fn round_trip(&self) -> Duration {
        if !self.0.latencies.has_slow_link() {
            return Duration::ZERO;
        }
        self.0.latencies.round_trip(&self.0.rest.other_voters())
    }

    /// The time of the group's [syncs](Latencies::sync).
    pub(crate) fn sync(&self) -> Duration {
        self.0.latencies.sync(&self.0.rest.other_voters())
    }

    /// The group's [step](Latencies::election_step).
    pub(crate) fn step(&self) -> Duration {
        self.0.latencies.election_step(&self.0.rest.other_voters())
    }

    /// Takes note of the core's vote. Call it when that changes.
    pub(crate) fn follow_core(&self) {
        drop(self.ballot());
    }

    /// Awaits the core's `answer` to a request for a `vote` from this `run` of its candidate, and backs that if it is granted. The
    /// core shows its new vote before it has stored it and answers.
    pub(crate) async fn decide<E>(
        &self,
        vote: Vote,
        run: u64,
        answer: impl Future<Output = Result<VoteResponse, E>>,
    ) -> Result<VoteResponse, E> {
        self.ballot().request(vote, run);
        let answer = answer.await?;
        if answer.vote_granted {
            self.back(candidate(vote));
        } else {
            self.ballot().requested.take_if(|it| *it == vote);
        }
        Ok(answer)
    }

    /// Notes that a `peer` has refused this node's request for a `vote`.
    pub(crate) fn refused(&self, vote: Vote, peer: NodeId) {
        self.ballot().refused.insert(peer, vote);
    }

    /// True if this node campaigns, and the peers that have neither refused nor gone missing are too few to elect it.
    fn has_lost(&self) -> bool {
        let (others, ballot) = (self.0.rest.other_voters(), self.ballot());
        let has_refused = |peer| {
            ballot
                .refused
                .get(peer)
                .is_some_and(|it| Some(*it) == ballot.vote)
        };
        let open = Vec::from_iter(others.iter().filter(|it| !has_refused(*it)));
        drop(ballot);
        let answering = open.iter().filter(|it| !self.0.peer_view.is_missing(***it));
        open.len() < others.len() && answering.count() < others.len().div_ceil(2)
    }

    /// Backs a candidate from now on, such as the node to which the lead is being transferred.
    pub(crate) fn back(&self, candidate: NodeId) {
        let mut ballot = self.ballot();
        (ballot.backed, ballot.claim) = (Some((candidate, Instant::now())), None);
        ballot.awaits_request = false;
    }

    /// True while this node backs a candidate, or a leader that has just been elected.
    pub(crate) fn is_under_way(&self) -> bool {
        self.backed().is_some()
    }

    /// True while the replicas may be storing the vote of a new leader, and for a `grace` after that. They answer nothing before.
    pub(crate) fn has_just_ended(&self, grace: Duration) -> bool {
        let won_at = self.ballot().won_at;
        won_at.is_some_and(|at| at.elapsed() < self.step() + grace)
    }

    /// Notes that this node sends its own `request` for a pre-vote `to` a peer; `None` if it may not.
    pub(crate) fn ask(&self, request: &VoteRequest, to: NodeId) -> Option<Asking<'_>> {
        // The core campaigns again before it publishes a vote that took long to store.
        let (mut ballot, term) = (self.ballot(), request.vote.leader_id.term.saturating_sub(1));
        if ballot.vote.is_some_and(|it| it.leader_id.term < term) {
            ballot.follow(self.0.own, Vote::new(term, self.0.own.0));
        }
        drop(ballot);
        // The wait for a turn goes on while this node backs another.
        if self.hears_leader() || self.awaits_turn() || self.is_under_way() {
            return None;
        }
        let mut ballot = self.ballot();
        ballot.claim = Some((Instant::now(), precedence(request)));
        ballot.asked.push(to);
        Some(Asking(self, to))
    }

    /// Decides whether a pre-vote that the core would grant is granted to this `run` of its candidate, and backs that if so.
    pub(crate) fn grant(&self, request: &VoteRequest, run: u64) -> bool {
        let candidate = candidate(request.vote);
        let backed = self.backed();
        let has_leader = self.hears_leader() || self.0.rest.expects_quorum();
        let (crossing, needs_all) = (self.round_trip(), self.needs_all(candidate));
        let mut ballot = self.ballot();
        // A restart has ended the candidate's election. All may campaign now, so that a node which keeps crashing is not always first.
        let has_restarted = (ballot.requester).is_some_and(|it| it.0 == candidate && it.1 != run);
        if has_restarted && backed == Some(candidate) && !ballot.awaits_request {
            ballot.backed = None;
            return false;
        }
        // A node of version 1.1 asks again before its votes can arrive, and would hold up the others for ever.
        let gives_up = ballot.vote.map(self::candidate) == Some(candidate)
            && !ballot.pre_voted.contains(&candidate);
        let crosses = |at: Instant| at.elapsed() < crossing || ballot.asked.contains(&candidate);
        // Where all are needed, a rival that has only pre-votes can refuse for itself. If it has given way, all would wait in vain.
        let defends_itself = needs_all && ballot.awaits_request;
        let has_rival = match ballot.claim.filter(|(at, _)| crosses(*at)) {
            Some((_, rival)) => rival > precedence(request),
            None => backed.is_some_and(|it| (it != candidate && !defends_itself) || gives_up),
        };
        if has_rival || has_leader {
            return false;
        }
        ballot.claim = Some((Instant::now(), precedence(request)));
        if ballot.pre_voted.insert(candidate) {
            ballot.backed = Some((candidate, Instant::now()));
            ballot.awaits_request = true;
        }
        true
    }

    /// True if a `candidate` needs the pre-vote of every voter that answers this node.
    fn needs_all(&self, candidate: NodeId) -> bool {
        let others = self.0.rest.other_voters();
        let answering = others
            .iter()
            .filter(|it| **it == candidate || !self.0.peer_view.is_missing(**it));
        answering.count() <= others.len().div_ceil(2)
    }

    /// The candidate that this node backs now. One that no longer answers is not waited for, and this node gives up once it has lost.
    fn backed(&self) -> Option<NodeId> {
        let (candidate, since) = self.ballot().backed?;
        let backoff = match self.0.rest.failed_terms().checked_sub(1) {
            Some(more) => self.0.rest.lease() * (1 << more.min(ELECTION_BACKOFF_DOUBLINGS_MAX)),
            None => Duration::ZERO,
        };
        let step = self.step().max(self.0.latencies.own_election_step());
        // The request for the vote comes before this node's own write.
        let awaits_request = self.ballot().awaits_request;
        let step = match awaits_request {
            true => step.saturating_sub(WRITE_SYNCS * self.sync()),
            false => step,
        };
        if since.elapsed() >= step + backoff {
            // A slow sync that was under way may yet be measured, but a later slowdown must not bring the candidate back.
            let is_over = since.elapsed() >= SYNC_AWAITED_MAX;
            (self.ballot().backed).take_if(|it| is_over && *it == (candidate, since));
            return None;
        }
        let is_out = match candidate == self.0.own {
            true => self.has_lost(),
            false => self.0.peer_view.is_missing(candidate),
        };
        (!is_out).then_some(candidate)
    }

    /// True if the leader's silence is no longer than slow links explain. It sends a heartbeat only when the last was answered.
    fn hears_leader(&self) -> bool {
        (self.contact()).is_within(LEASE_ROUND_TRIPS * self.round_trip())
    }

    /// True while followers that come earlier in the [`succession`] may campaign for a silent leader's place. Call it at each attempt.
    ///
    /// If more followers answer than a quorum needs, two can get enough pre-votes while their requests cross, and their contest costs
    /// several syncs. A turn lets a request arrive first, which is worth its time only on slow disks. A former leader comes last.
    fn awaits_turn(&self) -> bool {
        let (round_trip, others) = (self.round_trip(), self.0.rest.other_voters());
        let quorum = others.len().div_ceil(2) + 1;
        let vote = self.0.rest.vote().filter(|it| it.committed);
        let Some(leader) = vote.filter(|_| !round_trip.is_zero()).map(candidate) else {
            return false;
        };
        let mut followers =
            succession(self.0.group, others.into_iter().chain([self.0.own]), leader);
        followers.retain(|it| !self.0.peer_view.is_missing(*it));
        let sync = self.sync();
        if followers.len() <= quorum || sync <= SYNC_SLOW {
            return false;
        }
        let lease = self.0.rest.lease().max(LEASE_ROUND_TRIPS * round_trip);
        let turn = lease.min(sync);
        let earlier = followers.iter().take_while(|it| **it != self.0.own);
        let wait: Duration = earlier.map(|_| turn).sum();
        let (now, mut ballot) = (Instant::now(), self.ballot());
        let recent = (ballot.attempts.take()).filter(|it| now - it.end < TURN_KEPT_LEASES * lease);
        let first = recent.map_or(now, |it| it.start);
        ballot.attempts = Some(first..now);
        now - first < wait
    }

    /// The ballot, brought up to date with the core.
    fn ballot(&self) -> MutexGuard<'_, Ballot> {
        let vote = self.0.rest.vote();
        let mut ballot = self.0.ballot.lock().unwrap_or_else(PoisonError::into_inner);
        vote.into_iter()
            .for_each(|vote| ballot.follow(self.0.own, vote));
        ballot
    }
}

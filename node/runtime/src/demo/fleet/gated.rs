//! The fleet behind the cluster: every call asks for admission first, and waits without a slot until its start is
//! near.

use super::chat::{Chat, Reply};
use super::{Activity, DemoCall, Step};
use crate::demo::gap::GapWatch;
use crate::demo::limits::RETRY_AFTER_FAILURE;
use crate::demo::provider::ProviderCounts;
use std::sync::Arc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use weir_client::{Answer, Client, Error, Guard, Origin, Outcome, Settlement, Ticket, Turn};

/// The released name of this module in log filters.
const LOG: &str = "weir::demo::gated";

/// How deferred calls learn that their start is near.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiting {
    /// The cluster notifies their worker.
    Woken,
    /// The calls cannot be reached, and return by the engine's timer.
    Sleeping,
}

/// How the cluster knows the provider's caps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caps {
    /// The caps are in the policy, and workers release with an outcome.
    Typed,
    /// Workers release with the provider's response.
    Followed,
}

/// How a fleet uses the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gate {
    /// The name of the fleet.
    pub(crate) name: &'static str,
    /// The target that stands for the fleet's provider in the cluster. All are of one pool, so that they lose their
    /// leader together.
    pub(crate) target: &'static str,
    pub(crate) waiting: Waiting,
    pub(crate) caps: Caps,
}

impl Gate {
    pub(crate) const WOKEN: Gate = Gate {
        name: "woken",
        target: "mock/woken",
        waiting: Waiting::Woken,
        caps: Caps::Typed,
    };

    pub(crate) const SLEEPING: Gate = Gate {
        name: "sleeping",
        target: "mock/sleeping",
        waiting: Waiting::Sleeping,
        caps: Caps::Typed,
    };
}

/// Asks for admission, waits without a slot, sends the call, releases the grant.
pub(crate) struct Gated {
    gate: Gate,
    counts: ProviderCounts,
    chat: Chat,
    /// One client per worker process.
    clients: Vec<Client>,
    gaps: Arc<GapWatch>,
}

/// State of a waiting call: its identity in the cluster and its place in the queue.
#[derive(Default)]
pub(crate) struct QueuePlace {
    call: Option<weir_client::Call>,
    ticket: Option<Ticket>,
}

impl Gated {
    /// A fleet of `clients.len()` worker processes.
    pub(crate) fn new(
        gate: Gate,
        counts: ProviderCounts,
        chat: Chat,
        clients: Vec<Client>,
        gaps: Arc<GapWatch>,
    ) -> Gated {
        Gated {
            gate,
            counts,
            chat,
            clients,
            gaps,
        }
    }

    /// Asks sent by all clients so far.
    pub(crate) fn asks(&self) -> u64 {
        self.clients.iter().map(|client| client.stats().asks).sum()
    }

    /// Calls let through without a decision by all clients so far.
    pub(crate) fn ungated(&self) -> u64 {
        let ungated = |client: &Client| client.stats().ungated_open + client.stats().ungated_local;
        self.clients.iter().map(ungated).sum()
    }

    /// Logs the statistics of every client.
    pub(crate) fn log_stats(&self) {
        for (worker, client) in self.clients.iter().enumerate() {
            tracing::info!(target: LOG, worker, stats = ?client.stats(), "client statistics");
        }
    }

    /// Sends the call covered by the guard and settles it.
    async fn send(&self, guard: Guard, call: &DemoCall<QueuePlace>) -> Step {
        let (reply, response) = self.chat.exchange(call).await;
        let (step, outcome, tokens) = match reply {
            Reply::Served { total_tokens } => (Step::Done, Outcome::Ok, Some(total_tokens)),
            Reply::Throttled { retry_after } => (
                Step::Again(retry_after),
                Outcome::Throttled {
                    retry_after,
                    dimension: None,
                },
                None,
            ),
            Reply::Failed => (Step::Again(RETRY_AFTER_FAILURE), Outcome::Failed, None),
        };
        let actual = tokens.map(|tokens| ("tokens", tokens));
        self.settled(match self.gate.caps {
            Caps::Typed => guard.settle(outcome, actual).await,
            Caps::Followed => {
                let receipt = guard.settle_response(response, [("", 0); 0]).await;
                receipt.map(|it| it.receipt.settlement)
            }
        });
        step
    }

    fn settled(&self, settlement: Result<Settlement, Error>) {
        match settlement {
            Ok(
                Settlement::Applied
                | Settlement::Already
                | Settlement::Expired
                | Settlement::Unknown,
            ) => self.gaps.answered(Instant::now()),
            Ok(Settlement::Pending | Settlement::Recorded) => {}
            Err(error) => tracing::warn!(target: LOG, %error, "cannot settle a call"),
        }
    }
}

impl Activity for Gated {
    type Memory = QueuePlace;

    async fn run(
        &self,
        worker: usize,
        call: &mut DemoCall<QueuePlace>,
        _stop: &CancellationToken,
    ) -> Step {
        let Some(client) = self.clients.get(worker % self.clients.len().max(1)) else {
            return Step::Again(RETRY_AFTER_FAILURE);
        };
        let (asked, ticket) = (self.weir_call(call), call.memory.ticket);
        let (answer, turn) = match self.gate.waiting {
            Waiting::Sleeping => (client.try_admit(&asked, ticket).await, None),
            Waiting::Woken => match client.turn(&asked, ticket) {
                Ok(mut turn) => (turn.try_admit().await, Some(turn)),
                Err(error) => (Err(error), None),
            },
        };
        call.memory.call = Some(asked);
        self.follow(answer, turn, call).await
    }
}

impl Gated {
    /// Sends the call if it is admitted. Otherwise it waits for `turn`, or without one for a timer.
    async fn follow(
        &self,
        answer: Result<Answer, Error>,
        turn: Option<Turn>,
        call: &mut DemoCall<QueuePlace>,
    ) -> Step {
        match answer {
            Ok(Answer::Admitted(guard)) => {
                if !guard.is_ungated() {
                    self.gaps.answered(Instant::now());
                }
                call.memory.ticket = None;
                self.send(guard, call).await
            }
            Ok(Answer::Deferred(deferral)) => {
                match deferral.origin {
                    Origin::Cluster | Origin::Overloaded | Origin::LateAnswer => {
                        self.gaps.answered(Instant::now());
                    }
                    Origin::NoAnswer | Origin::LocalShare => {}
                }
                call.memory.ticket = Some(deferral.ticket);
                match turn {
                    Some(turn) => Step::When(Box::pin(async move { turn.near().await })),
                    None => Step::Again(deferral.retry_in),
                }
            }
            Ok(Answer::Rejected(rejection)) => {
                self.gaps.answered(Instant::now());
                tracing::warn!(target: LOG, %rejection, "the cluster rejected a call");
                Step::Again(RETRY_AFTER_FAILURE)
            }
            Err(error) => {
                tracing::warn!(target: LOG, %error, "an ask failed");
                Step::Again(RETRY_AFTER_FAILURE)
            }
        }
    }

    /// The call as described to the cluster: one request, and tokens between its prompt alone and what the provider
    /// counts for a full completion.
    fn weir_call(&self, call: &mut DemoCall<QueuePlace>) -> weir_client::Call {
        let (prompt, max_tokens) = (call.prompt_tokens, call.max_tokens);
        call.memory.call.take().unwrap_or_else(|| {
            weir_client::Call::new(self.gate.target, call.tenant, call.priority)
                .id(call.id.as_str())
                .cost("requests", 1)
                .cost("tokens", prompt)
                .cost_max("tokens", self.counts.tokens(prompt, max_tokens, max_tokens))
        })
    }
}

//! A client in one mode, whose callers note every decision.

use super::{CALLERS, LOCAL_SHARE, LOOK_EVERY, Outage, Seen};
use crate::load::overload::{self, PRIORITY};
use anyhow::{Context, bail};
use std::ops::Range;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use weir_client::wire::{Limit, Policy};
use weir_client::{Answer, Call, Client, Error, Mode, Options, Origin, Outcome};

/// Pause of a caller between two calls.
const PAUSE: Duration = Duration::from_millis(100);
/// Calls per second that the target allows: so many that the cluster defers none.
const CAP: u64 = 1_000;
/// The limit that counts all calls of a measurement.
const LEDGER: &str = "ledger";

/// One return of [`Client::try_admit`].
struct Decision {
    asked: Instant,
    answered: Instant,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Granted,
    Deferred(Origin),
    Ungated,
    Refused,
}

pub(super) struct Callers {
    shared: Shared,
    tasks: JoinSet<anyhow::Result<()>>,
}

#[derive(Clone)]
struct Shared {
    client: Client,
    mode: Mode,
    /// In the order of their answers.
    decisions: watch::Sender<Vec<Decision>>,
    stop: watch::Sender<bool>,
}

/// Each mode has its own target. They are in one pool, and so in one shard.
pub(super) fn target(mode: Mode) -> String {
    format!("outage/{mode:?}")
}

fn policy() -> Policy {
    let mut policy = overload::policy();
    let limits = policy.limits.iter().flat_map(|endless| {
        let ledger = Limit {
            name: LEDGER.into(),
            per_us: 600_000_000,
            ..endless.clone()
        };
        [
            Limit {
                cap: CAP,
                ..endless.clone()
            },
            ledger,
        ]
    });
    policy.limits = limits.collect();
    policy
}

impl Callers {
    /// Creates the target, as soon as the cluster answers, and begins to call it.
    pub(super) async fn start(options: Options, mode: Mode) -> anyhow::Result<Callers> {
        let share_ppm = u32::try_from(LOCAL_SHARE * 1_000_000 / CAP)?;
        let client = Client::new(options.mode(mode).local_share_ppm(share_ppm))?;
        while let Err(error) = client.put_target(&target(mode), policy(), None).await {
            if !error.is_retryable() {
                return Err(error.into());
            }
            sleep(LOOK_EVERY).await;
        }
        let shared = Shared {
            client,
            mode,
            decisions: watch::Sender::default(),
            stop: watch::Sender::default(),
        };
        let tasks = (0..CALLERS)
            .map(|caller| shared.clone().keep_calling(caller))
            .collect();
        Ok(Callers { shared, tasks })
    }

    /// Waits until the cluster grants a call that asked at `since` or later; returns when that was.
    pub(super) async fn wait_for_grant(&mut self, since: Instant) -> anyhow::Result<Instant> {
        let wanted = |it: &&Decision| it.kind == Kind::Granted && it.asked >= since;
        loop {
            if let Some(decision) = self.shared.decisions.borrow().iter().find(wanted) {
                return Ok(decision.answered);
            }
            if let Some(failed) = self.tasks.try_join_next() {
                failed??;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until service is back and everything is delivered. `struck` runs from the first kill to the last kill or
    /// restart.
    pub(super) async fn finish(
        mut self,
        outage: Outage,
        struck: Range<Instant>,
    ) -> anyhow::Result<Seen> {
        let granted_again = self.wait_for_grant(struck.end).await?;
        let Shared {
            client,
            mode,
            decisions,
            stop,
        } = self.shared;
        stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        while client.stats().reports_pending + client.stats().releases_pending > 0 {
            sleep(LOOK_EVERY).await;
        }
        let limits = client.get_target(&target(mode)).await?.limits;
        let ledger = limits.iter().find(|limit| limit.name == LEDGER);

        let decisions = decisions.borrow();
        let count = |kind| decisions.iter().filter(|it| it.kind == kind).count() as u64;
        let over_share = Kind::Deferred(Origin::LocalShare);
        let by_mode =
            |it: &&Decision| [Kind::Ungated, Kind::Refused, over_share].contains(&it.kind);
        let durations = decisions.iter().map(|it| it.answered - it.asked);
        Ok(Seen {
            outage,
            mode,
            slowest_decision: durations.max().unwrap_or_default(),
            mode_after: decisions
                .iter()
                .find(by_mode)
                .map(|it| it.answered - struck.start),
            granted_after: granted_again - struck.start,
            deferred: count(Kind::Deferred(Origin::NoAnswer)) + count(over_share),
            ungated: count(Kind::Ungated),
            refused: count(Kind::Refused),
            sent: count(Kind::Granted) + count(Kind::Ungated),
            charged: ledger.context("no ledger")?.used,
        })
    }
}

impl Shared {
    async fn keep_calling(self, caller: u32) -> anyhow::Result<()> {
        sleep(PAUSE * caller / CALLERS).await;
        for number in (0_u32..).take_while(|_| !*self.stop.borrow()) {
            let call = Call::new(target(self.mode), "acme", PRIORITY)
                .id(format!("{caller}.{number}"))
                .cost("requests", 1);
            self.call(&call).await?;
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Asks until the call is sent or refused.
    async fn call(&self, call: &Call) -> anyhow::Result<()> {
        let mut ticket = None;
        loop {
            let asked = Instant::now();
            let answer = self.client.try_admit(call, ticket).await;
            let answered = Instant::now();
            let note = |kind| {
                let decision = Decision {
                    asked,
                    answered,
                    kind,
                };
                self.decisions.send_modify(|all| all.push(decision));
            };
            match answer {
                Ok(Answer::Admitted(guard)) => {
                    note(if guard.is_ungated() {
                        Kind::Ungated
                    } else {
                        Kind::Granted
                    });
                    guard.settle(Outcome::Ok, [("requests", 1)]).await?;
                    return Ok(());
                }
                Ok(Answer::Deferred(deferral)) => {
                    note(Kind::Deferred(deferral.origin));
                    ticket = Some(deferral.ticket);
                    sleep(deferral.retry_in).await;
                }
                Err(Error::Unavailable { .. }) => {
                    note(Kind::Refused);
                    return Ok(());
                }
                Ok(Answer::Rejected(rejection)) => bail!("rejected: {rejection:?}"),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

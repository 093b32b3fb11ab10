//! Calls that wait without occupying a slot and are notified of their turn.

use crate::call::attempt::AttemptDriver;
use crate::client::pause_before;
use crate::{Answer, Call, Client, Error, Guard};
use tokio::time::Instant;

/// One decision of a call, and the wait until the next: see [`crate::Client::turn`].
#[derive(derive_more::Debug)]
pub struct Turn {
    #[debug(skip)]
    attempt: AttemptDriver,
    /// When to ask again if no wake comes earlier.
    resume_at: Instant,
    /// Set until the first decision, if that may be a start on a prepaid grant.
    #[debug(skip)]
    prepaid: Option<(Client, Call)>,
}

impl Turn {
    pub(crate) fn new(mut attempt: AttemptDriver, prepaid: Option<(Client, Call)>) -> Turn {
        attempt.enable_wakes();
        Turn {
            attempt,
            resume_at: Instant::now(),
            prepaid,
        }
    }

    /// Asks once whether the call may start now, as [`crate::Client::try_admit`] does.
    ///
    /// # Errors
    /// The same as [`crate::Client::try_admit`].
    pub async fn try_admit(&mut self) -> Result<Answer, Error> {
        let deadline_at = self.attempt.deadline_at();
        let in_time = |_: &_| deadline_at.is_none_or(|at| Instant::now() < at);
        let prepaid = match self.prepaid.take().filter(in_time) {
            Some((client, call)) => client.decide_prepaid(&call, deadline_at).await?,
            None => None,
        };
        let answer = match prepaid {
            Some(answer) => answer,
            None => self.attempt.decide().await?,
        };
        if let Answer::Deferred(deferral) = &answer {
            let pause = pause_before(deferral, deadline_at).unwrap_or(deferral.retry_in);
            self.resume_at = Instant::now() + pause;
        }
        Ok(answer)
    }

    /// Like [`Guard::try_renew`], for a guard of this turn. If the call is deferred, [`Turn::near`] says when to ask
    /// again.
    ///
    /// # Errors
    /// The same as [`crate::Client::try_admit`].
    pub async fn try_renew(&mut self, mut guard: Guard) -> Result<Answer, Error> {
        let Some(attempt) = guard.resume_if_late()? else {
            return Ok(Answer::Admitted(guard));
        };
        self.attempt = attempt;
        self.attempt.enable_wakes();
        self.try_admit().await
    }

    /// Resolves when the deferred call should ask again: the cluster says that its turn is near, or the
    /// deferral's time is over. Resolves at once if the call was not deferred.
    ///
    /// Cancel safe: a wake that arrives between two calls is remembered.
    pub async fn near(&self) {
        let pause = self.resume_at.saturating_duration_since(Instant::now());
        if !pause.is_zero() {
            self.attempt.sleep(pause).await;
        }
    }
}

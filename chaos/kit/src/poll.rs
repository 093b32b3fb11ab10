//! Waits for things that announce themselves in no other way.

use crate::Process;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_EVERY: Duration = Duration::from_millis(50);

/// Polls until a condition is true. Returns false if it was not, `within` this time.
#[must_use]
pub async fn until(within: Duration, mut is_true: impl AsyncFnMut() -> bool) -> bool {
    let deadline = Instant::now() + within;
    while !is_true().await {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_EVERY).await;
    }
    true
}

/// Repeats an attempt that depends on these servers until it succeeds.
///
/// # Errors
///
/// That of the last attempt, once the time is over; or at once, with its last words, if a server has ended.
pub async fn retry<'a, T>(
    servers: impl IntoIterator<Item = &'a mut Process>,
    within: Duration,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let (mut servers, deadline) = (Vec::from_iter(servers), Instant::now() + within);
    loop {
        servers.iter_mut().try_for_each(|it| it.check_runs())?;
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_EVERY).await,
            result => return result,
        }
    }
}

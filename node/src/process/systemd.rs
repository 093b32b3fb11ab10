//! What a node tells systemd under `Type=notify`. Without `NOTIFY_SOCKET` nothing is sent.

use crate::limits::SYSTEMD_STATUS_EVERY;
use crate::monitor::health::Readiness;
use sd_notify::NotifyState;
use tokio::sync::watch;
use tokio::time::sleep;
use weir_raft::host::Threads;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::systemd";

/// Reports that the node has started, then its readiness, until `stop` resolves.
///
/// A node has started when it listens, with or without a quorum: whoever starts nodes one after another would otherwise
/// wait for ever for the first.
pub(crate) async fn report_until(
    stop: impl Future<Output = ()>,
    readiness: watch::Receiver<Readiness>,
    threads: Threads,
) {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(target: LOG, %error, "cannot reach systemd at NOTIFY_SOCKET");
    }
    tokio::select! {
        biased;
        () = stop => notify(NotifyState::Stopping, &Readiness::Stopping),
        () = keep_alive(readiness, threads) => {}
    }
}

/// Reports what the start of the node waits for.
pub(crate) fn report_starting(status: &str) {
    send(&[NotifyState::Status(status)]);
}

/// Feeds the watchdog while all `threads` run, so that a node that hangs is restarted. Never returns.
async fn keep_alive(readiness: watch::Receiver<Readiness>, threads: Threads) {
    let every = sd_notify::watchdog_enabled().map_or(SYSTEMD_STATUS_EVERY, |timeout| {
        SYSTEMD_STATUS_EVERY.min(timeout / 2)
    });
    loop {
        threads.roll_call().await;
        notify(NotifyState::Watchdog, &readiness.borrow());
        sleep(every).await;
    }
}

fn notify(state: NotifyState<'_>, readiness: &Readiness) {
    send(&[state, NotifyState::Status(&readiness.to_string())]);
}

fn send(message: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(message) {
        tracing::debug!(target: LOG, %error, "a message to systemd was lost");
    }
}

//! A progress message on stderr while a request takes long.

use std::io::{IsTerminal, Write as _, stderr};
use std::time::Duration;
use tokio::time::{Instant, interval_at};
use tokio_util::task::AbortOnDropHandle;

/// No message before this: most answers have arrived by then.
const SHOW_AFTER: Duration = Duration::from_secs(2);
/// How often the line on a terminal is updated.
const UPDATE_EVERY: Duration = Duration::from_secs(1);

/// Shows what the command is waiting for, until dropped.
pub(super) struct Progress {
    terminal: bool,
    since: Instant,
    _ticker: AbortOnDropHandle<()>,
}

impl Progress {
    /// Starts waiting for `what`. A terminal shows one line that counts seconds and is erased at the end; a file
    /// gets one line.
    pub(super) fn start(what: &'static str) -> Progress {
        let (terminal, since) = (stderr().is_terminal(), Instant::now());
        let ticker = async move {
            let mut ticks = interval_at(since + SHOW_AFTER, UPDATE_EVERY);
            loop {
                ticks.tick().await;
                if !terminal {
                    eprintln!("waiting for {what}");
                    return;
                }
                let seconds = since.elapsed().as_secs();
                // A closed stderr must not fail the command.
                let _written = write!(stderr(), "\rwaiting for {what}, {seconds} s");
            }
        };
        Progress {
            terminal,
            since,
            _ticker: AbortOnDropHandle::new(tokio::spawn(ticker)),
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.terminal && self.since.elapsed() >= SHOW_AFTER {
            let _written = write!(stderr(), "\r\x1b[K");
        }
    }
}

//! Lets the audit records that a node writes at the same time share log entries.
//!
//! An entry of group 0 costs two round trips and a sync, and every few entries the whole trail is written into a snapshot.
//! So a node has one entry of records under way, and those that come meanwhile go into the next.

use super::{Audit, CatalogError};
use crate::limits::{AUDITS_AT_ONCE, AUDITS_WAITING};
use futures::future::join_all;
use tokio::sync::{Mutex, mpsc, oneshot};

type Written = Result<(), CatalogError>;

/// One caller's records that wait to be written, at most [`AUDITS_AT_ONCE`]. They stay together.
struct Waiting {
    audits: Vec<Audit>,
    written: oneshot::Sender<Written>,
}

pub(super) struct Recorder {
    queue: mpsc::Sender<Waiting>,
    waiting: Mutex<mpsc::Receiver<Waiting>>,
}

impl Recorder {
    pub(super) fn new() -> Recorder {
        let (queue, waiting) = mpsc::channel(AUDITS_WAITING);
        let waiting = Mutex::new(waiting);
        Recorder { queue, waiting }
    }

    /// Waits until at most [`AUDITS_AT_ONCE`] records are written. If it is dropped before their turn, they are not.
    pub(super) async fn record(&self, audits: Vec<Audit>) -> Written {
        let (written, result) = oneshot::channel();
        let queued = self.queue.send(Waiting { audits, written }).await;
        queued.map_err(|_| CatalogError::Unknown)?;
        result.await.unwrap_or(Err(CatalogError::Unknown))
    }

    /// Calls `write` with the records of one entry after another. Never returns.
    pub(super) async fn run<F: Future<Output = Written>>(&self, write: impl Fn(Vec<Audit>) -> F) {
        let mut waiting = self.waiting.lock().await;
        let mut left_over = None;
        loop {
            let mut next = match left_over.take() {
                Some(first) => Some(first),
                None => waiting.recv().await,
            };
            let (mut audits, mut callers) = (Vec::new(), Vec::new());
            while let Some(one) = next {
                if !audits.is_empty() && audits.len() + one.audits.len() > AUDITS_AT_ONCE {
                    left_over = Some(one);
                    break;
                }
                if !one.written.is_closed() {
                    audits.extend(one.audits);
                    callers.push(one.written);
                }
                next = waiting.try_recv().ok();
            }
            let written = tokio::select! {
                biased;
                _ = join_all(callers.iter_mut().map(oneshot::Sender::closed)) => continue,
                written = write(audits) => written,
            };
            for caller in callers {
                drop(caller.send(written.clone()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;
    use futures::FutureExt;
    use std::cell::RefCell;

    fn audits(count: usize) -> Vec<Audit> {
        vec![Audit::by_node(NodeId(1), "it".into(), String::new(), String::new()); count]
    }

    #[tokio::test]
    async fn waiting_records_share_entries_and_their_results() {
        let (recorder, sizes) = (Recorder::new(), RefCell::new(Vec::new()));
        assert!(recorder.record(audits(5)).now_or_never().is_none());
        let write = |audits: Vec<Audit>| {
            sizes.borrow_mut().push(audits.len());
            let fails = audits.len() == 2;
            async move { fails.then_some(CatalogError::Unknown).map_or(Ok(()), Err) }
        };
        let counts = [1, AUDITS_AT_ONCE - 2, 2, AUDITS_AT_ONCE];
        let written = tokio::select! {
            biased;
            written = join_all(counts.map(|count| recorder.record(audits(count)))) => written,
            () = recorder.run(write) => panic!("it ended"),
        };
        assert_eq!(sizes.take(), [AUDITS_AT_ONCE - 1, 2, AUDITS_AT_ONCE]);
        let unknown = Err(CatalogError::Unknown);
        assert_eq!(written, [Ok(()), Ok(()), unknown, Ok(())]);
    }
}

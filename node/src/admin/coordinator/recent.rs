//! Keeps answers that took long to make, for a time in proportion to that. However often one is asked for, making it then
//! takes a small part of a processor. Cheap answers are always fresh.

use crate::limits::{RECENT_ANSWERS_MAX, RECENT_FOR_MAX, RECENT_FOR_ROW, RECENT_MADE_AT_ONCE};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::Instant;
use weir_history::limits::RECENT_ROWS_MIN;
use weir_proto::error::WireError;
use weir_raft::host::Threads;

/// Answers by their requests, the oldest first.
pub(super) struct Recent<T> {
    /// One of these is locked while an answer is made, always the same for one request. So those who ask together share it.
    making: [Mutex<()>; RECENT_MADE_AT_ONCE],
    answers: Mutex<VecDeque<Kept<T>>>,
    /// The most rows in all answers but the latest.
    rows_max: u64,
}

struct Kept<T> {
    request: Vec<u8>,
    until: Instant,
    rows: u64,
    answer: Arc<T>,
}

/// An answer that was just made.
pub(super) struct Made<T> {
    pub(super) answer: T,
    /// The rows that it holds.
    pub(super) rows: u64,
    /// The stored rows that it took to read; 0 if it must not be kept.
    pub(super) rows_read: u64,
}

impl<T: Send + Sync + 'static> Recent<T> {
    pub(super) fn new(rows_max: u64) -> Recent<T> {
        Recent {
            making: Default::default(),
            answers: Mutex::default(),
            rows_max,
        }
    }

    /// The answer to a request, which must include all that it depends on.
    pub(super) async fn get(
        &self,
        request: Vec<u8>,
        threads: &Threads,
        make: impl Future<Output = Result<Made<T>, WireError>>,
    ) -> Result<Arc<T>, WireError> {
        let sum: usize = request.iter().map(|it| usize::from(*it)).sum();
        let _making = self.making[sum % RECENT_MADE_AT_ONCE].lock().await;
        let is_fresh = |it: &&Kept<T>| it.request == request && Instant::now() < it.until;
        if let Some(kept) = self.answers.lock().await.iter().find(is_fresh) {
            return Ok(kept.answer.clone());
        }
        let made = make.await?;
        let (mut answers, now) = (self.answers.lock().await, Instant::now());
        let (mut kept, mut old): (VecDeque<_>, VecDeque<_>) =
            answers.drain(..).partition(|it| now < it.until);
        while kept.len() >= RECENT_ANSWERS_MAX
            || kept.iter().map(|it| it.rows).sum::<u64>() > self.rows_max
        {
            old.extend(kept.pop_front());
        }
        let answer = Arc::new(made.answer);
        if made.rows_read >= RECENT_ROWS_MIN {
            let rows_read = u32::try_from(made.rows_read).unwrap_or(u32::MAX);
            kept.push_back(Kept {
                request,
                until: now + (RECENT_FOR_ROW * rows_read).min(RECENT_FOR_MAX),
                rows: made.rows,
                answer: answer.clone(),
            });
        }
        *answers = kept;
        drop(answers);
        if !old.is_empty() {
            // Freeing many rows would hold up the workers' requests.
            let free = move || {
                drop(old);
                Ok(())
            };
            drop(threads.offload(free).await);
        }
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_costly_answers_are_kept_and_not_for_long() {
        let recent = Recent::new(10);
        let get = async |request: u8, answer: u8, rows_read: u64| {
            let made = Made {
                answer,
                rows: 6,
                rows_read,
            };
            let got = recent.get(vec![request], &Threads::Real, async { Ok(made) });
            *got.await.unwrap()
        };
        assert_eq!([get(1, 1, 9).await, get(1, 2, u64::MAX).await], [1, 2]);
        assert_eq!([get(1, 3, 9).await, get(2, 4, u64::MAX).await], [2, 4]);
        assert_eq!([get(3, 5, 9).await, get(1, 6, 9).await], [5, 6], "no room");
        assert_eq!(get(2, 7, 9).await, 4);
        tokio::time::advance(RECENT_FOR_MAX).await;
        assert_eq!(get(2, 8, 9).await, 8);
    }
}

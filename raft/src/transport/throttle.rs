//! Limits the bytes that a node sends to replicas that are catching up after a move, so that moves leave room for admissions.

use crate::limits::{MIB, MOVE_MIB_PER_S};
use crate::membership::catalog::CatalogCopy;
use futures::stream::{Stream, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Shared by all groups of a node. Cheap to clone.
#[derive(Clone)]
pub(super) struct Throttle {
    catalog: CatalogCopy,
    turn: Arc<Mutex<()>>,
}

impl Throttle {
    pub(super) fn new(catalog: CatalogCopy) -> Throttle {
        Throttle {
            catalog,
            turn: Arc::default(),
        }
    }

    /// How long these bytes take at the catalog's rate.
    pub(super) fn time_for(&self, bytes: usize) -> Duration {
        let rate = self
            .catalog
            .get()
            .map_or(MOVE_MIB_PER_S, |catalog| catalog.settings.move_mib_per_s);
        Duration::from_secs(bytes as u64) / MIB as u32 / rate.max(1)
    }

    /// Waits as long as these bytes take at the catalog's rate, after those who came first.
    async fn wait(&self, bytes: usize) {
        let _turn = self.turn.lock().await;
        tokio::time::sleep(self.time_for(bytes)).await;
    }
}

/// Delays each message by the time that its `bytes` take, if there is a throttle.
pub(super) fn throttled<T: Send + 'static>(
    messages: impl Stream<Item = T> + Send + 'static,
    throttle: Option<Throttle>,
    bytes: fn(&T) -> usize,
) -> impl Stream<Item = T> + Send + Unpin + 'static {
    let Some(throttle) = throttle else {
        return Box::pin(messages).left_stream();
    };
    let delayed = move |message| {
        let (throttle, bytes) = (throttle.clone(), bytes(&message));
        async move {
            if bytes > 0 {
                throttle.wait(bytes).await;
            }
            message
        }
    };
    Box::pin(messages.then(delayed)).right_stream()
}

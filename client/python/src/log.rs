//! Keeps the client's log events until Python hands them to `logging`.

use crate::limits::LOG_RECORDS_MAX;
use crate::lock;
use std::fmt::Debug;
use std::sync::Mutex;
use tokio::sync::Notify;
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber, span};

/// A level of `logging`, and a message.
pub(crate) type Record = (u8, String);

#[derive(Default)]
pub(crate) struct Log {
    records: Mutex<Vec<Record>>,
    added: Notify,
}

impl Log {
    /// Resolves if a record was added since it last did. For one reader.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }

    pub(crate) fn take(&self) -> Vec<Record> {
        std::mem::take(&mut lock(&self.records))
    }
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target().starts_with("weir_")
    }

    fn event(&self, event: &Event<'_>) {
        let level = match *event.metadata().level() {
            Level::ERROR => 40,
            Level::WARN => 30,
            Level::INFO => 20,
            Level::DEBUG | Level::TRACE => 10,
        };
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => text.insert_str(0, &format!("{value:?}")),
            name => text += &format!(" {name}={value:?}"),
        });
        let mut records = lock(&self.records);
        if records.len() < LOG_RECORDS_MAX {
            records.push((level, text));
            self.added.notify_one();
        }
    }

    // No span is enabled.
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

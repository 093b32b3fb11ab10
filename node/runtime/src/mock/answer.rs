//! A served call: its text, and the time that it takes, whole or as a stream.

use super::call::MockCall;
use super::provider::Buckets;
use axum::Json;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use futures::{StreamExt as _, stream};
use serde_json::Value;
use std::convert::Infallible;
use std::time::Duration;
use time::UtcDateTime;
use tokio::time::{Instant, sleep, sleep_until};

/// Every answer repeats this, with a word for each token.
const TEXT: &str =
    "This is the mock provider. A weir holds a river back and lets it pass at an even rate.";
/// The time for reading a prompt.
const BEFORE_FIRST_TOKEN: Duration = Duration::from_millis(5);

/// A call that the limits have counted.
#[derive(Debug)]
pub(super) struct Answer {
    /// Counts served calls from 1.
    pub(super) number: u64,
    pub(super) call: MockCall,
    pub(super) output_tokens: u64,
    /// True if the answer was cut short, and would have been longer.
    pub(super) is_cut: bool,
    pub(super) per_token: Duration,
    /// The limits of the call's model, just after the call's arrival.
    pub(super) buckets: Buckets,
}

impl Answer {
    /// An id, unique in this run.
    pub(super) fn id(&self, prefix: &str) -> String {
        format!("{prefix}mock{:012}", self.number)
    }

    /// One piece of the text for each token.
    pub(super) fn pieces(&self) -> impl Iterator<Item = String> + use<> {
        let words = (0..self.output_tokens).zip(TEXT.split(' ').cycle());
        words.map(|(place, word)| match place {
            0 => word.to_owned(),
            _ => format!(" {word}"),
        })
    }

    pub(super) fn text(&self) -> String {
        self.pieces().collect()
    }

    pub(super) fn total_tokens(&self) -> u64 {
        self.call.input_tokens + self.output_tokens
    }

    /// Sends the body once all tokens have taken their time.
    pub(super) async fn whole(&self, headers: HeaderMap, body: Value) -> Response {
        sleep(BEFORE_FIRST_TOKEN + self.per_token.mul_f64(self.output_tokens as f64)).await;
        (headers, Json(body)).into_response()
    }

    /// Sends server-sent events: `first` at once, one for each piece as it takes its time, and then `last`.
    pub(super) fn stream(
        &self,
        headers: HeaderMap,
        first: String,
        event: impl FnMut(String) -> String + Send + 'static,
        last: String,
    ) -> Response {
        let (per_token, mut due) = (self.per_token, Instant::now() + BEFORE_FIRST_TOKEN);
        let pieces = stream::iter(self.pieces().map(event)).then(move |event| {
            due += per_token;
            let due = sleep_until(due);
            async move {
                due.await;
                event
            }
        });
        let events = stream::iter([first])
            .chain(pieces)
            .chain(stream::iter([last]));
        let kind = [
            ("content-type", "text/event-stream; charset=utf-8"),
            ("cache-control", "no-cache"),
        ];
        let body = Body::from_stream(events.map(Ok::<_, Infallible>));
        (headers, kind, body).into_response()
    }
}

/// A server-sent event that is named after the `type` in its data.
pub(super) fn named_event(data: &Value) -> String {
    let name = data["type"].as_str().unwrap_or_default();
    format!("event: {name}\ndata: {data}\n\n")
}

/// Seconds since 1970.
pub(super) fn created() -> i64 {
    UtcDateTime::now().unix_timestamp()
}

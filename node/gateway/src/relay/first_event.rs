//! Holds a model's stream back until its first event. Providers answer 200 before they have begun, and then report an overload
//! there, when the call can still go to another upstream.

use super::{Flight, Relay};
use crate::limits::{FIRST_EVENT_BYTES_MAX, FIRST_EVENT_WITHIN};
use bytes::Bytes;
use memchr::{memchr, memmem};
use std::future::poll_fn;
use std::time::Duration;
use tokio::time::timeout;
use weir_client::provider::Response;

/// Words of an error that the request has caused, and that any upstream would give, in lower case.
#[rustfmt::skip]
const REQUEST_WORDS: [&str; 11] = [
    "invalid_request", "invalid_argument", "invalid_prompt", "badrequest", "validation", "context_length", "too_large",
    "content_filter", "content_policy", "moderation", "\"code\":400",
];

impl Relay {
    /// Reads ahead to the first event. True if that is an error of the upstream's own, or the stream breaks off before it. The call
    /// has then been released. In any case, the relay still gives all that has arrived.
    pub(crate) async fn fails_at_once(&mut self) -> bool {
        let mut start = Vec::new();
        self.may_move = true;
        let read = async {
            while start.len() < FIRST_EVENT_BYTES_MAX && first_event(&start).is_none() {
                match poll_fn(|cx| self.poll_upstream(cx)).await? {
                    Some(chunk) => start.extend_from_slice(&chunk),
                    None => break,
                }
            }
            Ok::<(), &'static str>(())
        };
        let broken = timeout(FIRST_EVENT_WITHIN, read)
            .await
            .ok()
            .and_then(Result::err);
        let event = first_event(&start).or(self.call.is_none().then_some(start.as_slice()));
        let is_error = event.is_some_and(is_upstreams_error);
        if is_error && let Some((flight, mut body)) = self.call.take() {
            Flight::release(&flight.worker, body.running());
        }
        (self.may_move, self.held, self.broken) = (false, Bytes::from(start), broken);
        is_error || broken == Some(super::BROKE)
    }
}

/// A stream up to the end of its first event that is no ping, once that has arrived.
fn first_event(stream: &[u8]) -> Option<&[u8]> {
    let end = match stream.trim_ascii_start().first()? {
        // A message of AWS begins with its length.
        0 => usize::try_from(u32::from_be_bytes(*stream.first_chunk::<4>()?)).ok()?,
        b'{' | b'[' => memchr(b'}', stream)? + 1,
        _ => {
            let (mut end, mut has_data) = (0, false);
            let mut lines = stream.split_inclusive(|it| *it == b'\n');
            loop {
                let line = lines.next()?;
                end += line.len();
                if has_data && matches!(line, b"\n" | b"\r\n") {
                    break end;
                }
                let is_ping = line.len() < 32 && memmem::find(line, b"\"ping\"").is_some();
                has_data |= line.starts_with(b"data:") && !is_ping;
            }
        }
    };
    stream.get(..end)
}

fn is_upstreams_error(event: &[u8]) -> bool {
    let mut reader = Response::new("POST", 200, [("", ""); 0], Duration::ZERO);
    reader.feed(event);
    reader.has_error() && {
        let text = String::from_utf8_lossy(event).replace(' ', "");
        let text = text.to_ascii_lowercase();
        !REQUEST_WORDS.iter().any(|it| text.contains(*it))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_of_the_upstream_before_any_output_fails_a_stream_at_once() {
        let busy = "data: {\"type\":\"error\",\"error\":{\"type\":\"overloaded_error\"}}\n\n";
        let text = "data: {\"choices\":[{\"delta\":{\"content\":\"error\"}}]}\r\n\r\n";
        let wrong = "data: {\"error\":{\"code\": 400}}\n\n";
        let idle = ": wait\n\ndata: {\"type\": \"ping\"}\n\n";
        for (parts, expected) in [
            ([busy, ""], Some(true)),
            ([idle, busy], Some(true)),
            (["[{\"error\":{\"code\":503}", "}]"], Some(true)),
            ([text, busy], Some(false)),
            ([wrong, ""], Some(false)),
            ([idle, "data: {"], None),
        ] {
            let stream = parts.concat();
            let found = first_event(stream.as_bytes()).map(is_upstreams_error);
            assert_eq!(found, expected, "{stream}");
        }
    }
}

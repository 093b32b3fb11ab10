//! The only or last answer of the HTTP API on a connection that no server runs for, as bytes.

use bytes::Bytes;
use futures::FutureExt;
use http::response::Parts;
use http_body_util::{BodyExt, Full};

type Response = http::Response<Full<Bytes>>;

/// Makes the answer for a caller of the HTTP API whose connection is refused at the limit.
pub type NoRoom = fn() -> Response;

/// Types and flags of HTTP/2's frames (RFC 9113, 6).
const DATA_AND_END: [u8; 2] = [0, 1];
const ALL_HEADERS: [u8; 2] = [1, 4];
const GOAWAY: [u8; 2] = [7, 0];
/// The longest text whose length HPACK writes in one byte (RFC 7541, 5.2).
const SHORT_BYTES_MAX: u8 = 126;

/// An answer in HTTP/1.1, which says that the connection ends.
pub fn last_words(response: Response) -> Vec<u8> {
    let (head, body) = parts_of(response);
    let (status, length) = (head.status, body.len());
    let begin = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n");
    let mut bytes = begin.into_bytes();
    for (name, value) in &head.headers {
        bytes.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    [&bytes[..], b"\r\n", &body].concat()
}

/// A short answer on a stream of HTTP/2, and a GOAWAY that leaves later streams unprocessed.
pub(super) fn last_frames(stream: u32, response: Response) -> Vec<u8> {
    let (head, body) = parts_of(response);
    let headers = head.headers.iter();
    let headers = headers.map(|(name, value)| (name.as_str(), value.as_bytes()));
    let status = (":status", head.status.as_str().as_bytes());
    let short = |text: &[u8]| {
        u8::try_from(text.len())
            .ok()
            .filter(|it| *it <= SHORT_BYTES_MAX)
    };
    // Literals without indexing and without Huffman's code (RFC 7541, 6.2.2).
    let literal = |(name, value): (&str, &[u8])| {
        let name = name.as_bytes();
        Some([&[0, short(name)?], name, &[short(value)?], value].concat())
    };
    let block = [status].into_iter().chain(headers).filter_map(literal);
    let block = Vec::from_iter(block.flatten());
    let without_error = [stream.to_be_bytes(), [0; 4]].concat();
    [
        frame(ALL_HEADERS, stream, &block),
        frame(DATA_AND_END, stream, &body),
        frame(GOAWAY, 0, &without_error),
    ]
    .concat()
}

fn frame(kind: [u8; 2], stream: u32, payload: &[u8]) -> Vec<u8> {
    let [.., a, b, c] = payload.len().to_be_bytes();
    [&[a, b, c][..], &kind, &stream.to_be_bytes(), payload].concat()
}

fn parts_of(response: Response) -> (Parts, Bytes) {
    let (head, body) = response.into_parts();
    // The body is complete from the start.
    let body = body.collect().now_or_never().and_then(Result::ok);
    (head, body.unwrap_or_default().to_bytes())
}

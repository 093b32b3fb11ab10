//! Refuses a connection in its caller's protocol, without running a server for it.
//!
//! A gRPC client gets a GOAWAY, which it takes for a lack of resources. A caller of the HTTP API gets a 503.

use super::problem::{NoRoom, last_frames, last_words};
use super::{HTTP2_PREFACE, Protocol};
use crate::limits::{GOAWAY_READ_BYTES_MAX, GOAWAY_WITHIN};
use futures::FutureExt;
use http::header::CONTENT_TYPE;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex};
use tokio::task::unconstrained;
use tokio::time::timeout;

/// Bytes of HTTP/2's preface before its first frame (RFC 9113, 3.4), and of a frame's header (4.1).
const PREFACE: usize = HTTP2_PREFACE.len();
const HEADER: usize = 9;
/// The type of the frame with which a call begins.
const HEADERS: u8 = 1;

/// Empty SETTINGS (RFC 9113, 6.5).
pub(super) const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
/// GOAWAY with last stream 0 and `ENHANCE_YOUR_CALM` (6.8).
pub(super) const NO_ROOM: &[u8] = &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 11];

/// The shortest beginning of a call.
#[cfg(test)]
pub(super) const A_CALL: [u8; 33] = *b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x01\x04\0\0\0\x01";

/// Tells a caller that the node has no room for its connection, and closes that.
pub async fn tell_no_room(io: impl AsyncRead + AsyncWrite + Unpin, no_room: NoRoom) {
    // The caller may be gone, or not listen.
    let _ = timeout(GOAWAY_WITHIN, tell(io, no_room)).await;
}

/// Waits for the first request, because clients report an earlier GOAWAY as a broken connection. Then reads until the
/// client closes: closing with unread bytes resets the connection, and a client that is still writing would see the
/// reset before it reads the GOAWAY (RFC 9112, 9.6).
async fn tell(mut io: impl AsyncRead + AsyncWrite + Unpin, no_room: NoRoom) -> io::Result<()> {
    let mut received = Vec::new();
    let mut call = (&mut io).take(GOAWAY_READ_BYTES_MAX);
    while Protocol::of(&received).is_none() && call.read_buf(&mut received).await? > 0 {}
    let answer = if Protocol::of(&received) == Some(Protocol::Http2) {
        // grpcio and grpc-js make no request before they have these.
        call.get_mut().write_all(SETTINGS).await?;
        while !has_asked(&received) && call.read_buf(&mut received).await? > 0 {}
        let problem = |stream| last_frames(stream, no_room());
        api_stream_in(&received).map_or_else(|| NO_ROOM.to_vec(), problem)
    } else {
        last_words(no_room())
    };
    io.write_all(&answer).await?;
    io.shutdown().await?;
    let mut rest = io.take(GOAWAY_READ_BYTES_MAX);
    tokio::io::copy(&mut rest, &mut tokio::io::sink()).await?;
    Ok(())
}

/// True if the first frame of a call is in what was received.
fn has_asked(received: &[u8]) -> bool {
    let mut rest = received.get(PREFACE..).unwrap_or_default();
    while let [a, b, c, kind, ..] = rest {
        let bytes = u32::from_be_bytes([0, *a, *b, *c]);
        let next = usize::try_from(bytes)
            .unwrap_or(usize::MAX)
            .saturating_add(HEADER);
        if *kind == HEADERS {
            return next <= rest.len();
        }
        rest = rest.get(next..).unwrap_or_default();
    }
    false
}

/// The stream of the first request in what was received, if that is no gRPC call. Headers are compressed, so a server reads them.
fn api_stream_in(received: &[u8]) -> Option<u32> {
    let read = async {
        let (mut theirs, ours) = duplex(received.len());
        theirs.write_all(received).await.ok()?;
        let mut server = h2::server::handshake(tokio::io::join(ours, tokio::io::sink()))
            .await
            .ok()?;
        let (request, answer) = server.accept().await?.ok()?;
        let media_type = request.headers().get(CONTENT_TYPE);
        let is_grpc = media_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
        (!is_grpc).then(|| answer.stream_id().as_u32())
    };
    unconstrained(read).now_or_never()?
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    fn greeting(frames: &[(u8, usize)]) -> Vec<u8> {
        let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        for (kind, length) in frames {
            bytes.extend([0, 0, u8::try_from(*length).unwrap(), *kind, 0, 0, 0, 0, 0]);
            bytes.extend(vec![1; *length]);
        }
        bytes
    }

    #[test]
    fn a_call_is_found_behind_any_greeting() {
        let asked = greeting(&[(4, 18), (8, 4), (1, 90)]);
        for bytes in 0..=asked.len() {
            assert_eq!(has_asked(&asked[..bytes]), bytes == asked.len(), "{bytes}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_waits_for_settings_learns_the_reason_at_once() {
        let (mut theirs, ours) = duplex(2 * 1024);
        let begun = Instant::now();
        tokio::spawn(tell_no_room(ours, Default::default));
        theirs.write_all(&greeting(&[(4, 18)])).await.unwrap();
        let mut received = Vec::new();
        theirs.read_buf(&mut received).await.unwrap();
        assert_eq!(received, SETTINGS);
        let acknowledged_and_asked = &greeting(&[(4, 0), (1, 90)])[PREFACE..];
        theirs.write_all(acknowledged_and_asked).await.unwrap();
        theirs.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, [SETTINGS, NO_ROOM].concat());
        assert!(begun.elapsed().is_zero());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_waits_for_cpu_before_its_call_learns_the_reason() {
        let (mut theirs, ours) = duplex(2 * 1024);
        tokio::spawn(tell_no_room(ours, Default::default));
        theirs.write_all(&greeting(&[(4, 18)])).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        let call = &greeting(&[(1, 90)])[PREFACE..];
        theirs.write_all(call).await.unwrap();
        let mut received = Vec::new();
        theirs.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, [SETTINGS, NO_ROOM].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn who_asks_is_told_and_who_does_not_is_not_waited_for() {
        let (mut theirs, ours) = duplex(2 * 1024);
        let begun = Instant::now();
        let told = tokio::spawn(tell_no_room(ours, Default::default));
        theirs.write_all(&greeting(&[(4, 18)])).await.unwrap();
        tokio::time::sleep(GOAWAY_WITHIN / 2).await;
        assert!(!told.is_finished(), "it has not asked");
        theirs
            .write_all(&greeting(&[(1, 90)])[PREFACE..])
            .await
            .unwrap();
        let mut received = Vec::new();
        theirs.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, [SETTINGS, NO_ROOM].concat());
        // The rest of its call does not break the connection before it has read that.
        theirs.write_all(&[0; 64]).await.unwrap();
        drop(theirs);
        told.await.unwrap();
        assert_eq!(begun.elapsed(), GOAWAY_WITHIN / 2);

        for words in [Vec::new(), vec![b'x'; 2 * GOAWAY_READ_BYTES_MAX as usize]] {
            let (mut theirs, ours) = duplex(4 * GOAWAY_READ_BYTES_MAX as usize);
            theirs.write_all(&words).await.unwrap();
            let begun = Instant::now();
            tell_no_room(ours, Default::default).await;
            assert!(begun.elapsed() <= GOAWAY_WITHIN + std::time::Duration::from_millis(1));
        }
    }
}

//! Responses pass unchanged and at once, and release their calls exactly once.

use crate::rig::{PATIENCE, Rig};
use bytes::Bytes;
use std::io;
use tokio::time::timeout;

#[global_allocator]
static ALLOCATOR: peak_alloc::PeakAlloc = peak_alloc::PeakAlloc;

const TEXT: &str =
    "data: {\"choices\":[{\"delta\":{\"content\":\"a secret\"}}],\"usage\":null}\n\n";
const USAGE: &str = "data: {\"usage\":{\"total_tokens\":7}}\n\n";
const DONE: &str = "data: [DONE]\n\n";

#[tokio::test]
async fn a_response_keeps_all_it_has_and_weir_gets_only_its_part() {
    let rig = Rig::start().await;
    let body = r#"{"choices":[{"text":"a secret"}],"usage":{"total_tokens":7}}"#;
    let headers = [("x-ratelimit-limit-tokens", "9"), ("set-cookie", "secret")];
    rig.answer(201, &headers, body);
    let response = rig.chat().send().await.unwrap();
    assert_eq!(response.url().as_str(), rig.url());
    assert_eq!(response.status(), 201);
    assert_eq!(response.headers()["set-cookie"], "secret");
    assert_eq!(response.remote_addr().unwrap().to_string(), rig.host);
    assert_eq!(response.content_length(), Some(body.len() as u64));
    assert_eq!(rig.releases().await, [], "the call runs until it is read");
    assert_eq!(response.text().await.unwrap(), body);
    let released = rig.released().await;
    assert_eq!((released.status, released.partial), (201, false));
    assert_eq!(released.usage, r#"{"total_tokens":7}"#);
    let names = Vec::from_iter(released.headers.keys());
    assert_eq!(names, ["date", "x-ratelimit-limit-tokens"]);
    assert!(released.headers_after_us > 0);
    let world = rig.fake.world();
    assert!(!format!("{:?}{:?}", world.asks, world.releases).contains("secret"));
}

#[tokio::test]
async fn a_call_is_released_with_its_last_byte_while_the_response_is_kept() {
    for body in ["", "{}"] {
        let rig = Rig::start().await;
        rig.answer(200, &[], body);
        let mut response = rig.chat().send().await.unwrap();
        if !body.is_empty() {
            assert_eq!(response.chunk().await.unwrap().unwrap(), body);
        }
        assert!(!rig.released().await.partial, "{body:?}");
    }
}

#[derive(Clone, Copy, Debug)]
enum End {
    Closed,
    Broken,
    Dropped,
}

#[tokio::test]
async fn no_chunk_is_held_back_however_a_stream_ends() {
    let error = "event: error\ndata: {\"error\":{\"type\":\"overloaded_error\"}}\n\n";
    let (start, rest) = USAGE.split_at(20);
    let cases: [(&[&str], _, _); 6] = [
        (&[TEXT, start, rest, DONE], End::Closed, (true, false)),
        (&[TEXT, USAGE, DONE], End::Dropped, (true, false)),
        (&[TEXT, USAGE], End::Dropped, (true, true)),
        (&[TEXT, start], End::Broken, (false, true)),
        (&[], End::Dropped, (false, true)),
        (&[TEXT, error], End::Closed, (false, true)),
    ];
    for (chunks, end, has_usage_and_is_partial) in cases {
        let rig = Rig::start().await;
        let provider = rig.stream(200);
        let mut response = rig.chat().send().await.unwrap();
        for chunk in chunks {
            provider.send(Ok(Bytes::from(*chunk))).await.unwrap();
            let passed = timeout(PATIENCE, response.chunk()).await.unwrap();
            assert_eq!(passed.unwrap().unwrap(), chunk);
        }
        match end {
            End::Closed => {
                drop(provider);
                assert_eq!(response.chunk().await.unwrap(), None);
            }
            End::Broken => {
                provider.send(Err(io::Error::other("cut"))).await.unwrap();
                response.chunk().await.unwrap_err();
            }
            End::Dropped => drop(response),
        }
        let released = rig.released().await;
        let found = (!released.usage.is_empty(), released.partial);
        assert_eq!(found, has_usage_and_is_partial, "{chunks:?} {end:?}");
        let has_error = released.error.contains("overloaded_error");
        assert_eq!(has_error, chunks.contains(&error));
    }
}

#[tokio::test]
async fn memory_stays_flat_through_100_mb() {
    const CHUNKS: usize = 1_600;
    let text = Bytes::from(vec![b'x'; 64 * 1024]);
    // One string, so that keeping a line, an event or a value would all show.
    for status in [200, 500] {
        let rig = Rig::start().await;
        let (provider, text) = (rig.stream(status), text.clone());
        tokio::spawn(async move {
            let chunks = [Bytes::from("data: {\"message\":\"")].into_iter();
            let chunks = chunks.chain(std::iter::repeat_n(text, CHUNKS));
            for chunk in chunks.chain([Bytes::from("\",\"usage\":{\"n\":1}}\n\n")]) {
                provider.send(Ok(chunk)).await.unwrap();
            }
        });
        let before = ALLOCATOR.current_usage();
        let mut response = rig.chat().send().await.unwrap();
        let (mut bytes, mut most) = (0, before);
        while let Some(chunk) = response.chunk().await.unwrap() {
            bytes += chunk.len();
            most = most.max(ALLOCATOR.current_usage());
        }
        assert_eq!(bytes, CHUNKS * 64 * 1024 + 18 + 20);
        // The other tests of this process allocate meanwhile.
        assert!(most - before < 10_000_000, "{} bytes", most - before);
        assert!(rig.released().await.usage.contains('1') || status == 500);
    }
}

#[tokio::test]
async fn a_body_that_stays_compressed_is_not_read() {
    let rig = Rig::start().await;
    rig.answer(500, &[("content-encoding", "br")], "not really");
    let response = rig.chat().send().await.unwrap();
    assert_eq!(response.text().await.unwrap(), "not really");
    assert_eq!(rig.released().await.error, "");
}

use super::*;
use crate::limits::{HTTP_IDLE_MAX, PIECE_READ_TIMEOUT, RESPONSE_READ_TIMEOUT};
use bytes::Bytes;
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use std::time::Duration;
use tokio::io::{AsyncReadExt, DuplexStream, duplex};
use tokio::task::JoinHandle;
use tokio::time::sleep;

const ECHO: &str = "POST /echo HTTP/1.1\r\ncontent-length: 2\r\n\r\nhi";
const WAIT: &str = "POST /wait HTTP/1.1\r\ncontent-length: 2\r\n\r\nhi";
const PIPE_BYTES: usize = 4096;
const WAIT_FOR: Duration = Duration::from_secs(3600);

/// `/echo` answers with the body, `/wait` does so in an hour, `/large` with a megabyte in pieces, and all others without reading.
struct Stub;

impl Serves for Stub {
    async fn serve(&self, request: Box<Request>) -> Response {
        let (head, body) = request.into_parts();
        let body = match head.uri.path() {
            "/echo" | "/wait" => body.collect().await.unwrap_or_default().to_bytes(),
            "/large" => {
                let piece = |_| Ok::<_, Infallible>(Frame::data(Bytes::from(vec![b'x'; 1 << 14])));
                let pieces = StreamBody::new(futures::stream::iter((0..64).map(piece)));
                return Response::new(Body::new(pieces));
            }
            _ => "early".into(),
        };
        if head.uri.path() == "/wait" {
            sleep(WAIT_FOR).await;
        }
        Response::new(Body::new(Full::new(body)))
    }
}

struct Scene {
    theirs: DuplexStream,
    /// Resolves to how long the connection lasted.
    served: JoinHandle<Duration>,
    closing: CancellationToken,
}

impl Scene {
    async fn after(words: &str) -> Scene {
        let (theirs, ours) = duplex(PIPE_BYTES);
        let closing = CancellationToken::new();
        let (begun, token) = (Instant::now(), closing.clone());
        let served = tokio::spawn(async move {
            let socket = Socket::new(
                Opened::read(ours, crate::overload::Turns::default().gate())
                    .await
                    .unwrap(),
            );
            converse(socket, &Stub, &token, &Metrics::default()).await;
            begun.elapsed()
        });
        let mut scene = Scene {
            theirs,
            served,
            closing,
        };
        scene.say(words).await;
        scene
    }

    async fn say(&mut self, words: &str) {
        self.theirs.write_all(words.as_bytes()).await.unwrap();
    }

    /// All that the node says before it has nothing to do.
    async fn receive(&mut self) -> String {
        let mut received = Vec::new();
        let _ = timeout(
            Duration::from_millis(1),
            self.theirs.read_to_end(&mut received),
        )
        .await;
        String::from_utf8(received).unwrap()
    }

    async fn receive_all(&mut self) -> String {
        let mut received = String::new();
        self.theirs.read_to_string(&mut received).await.unwrap();
        received
    }
}

fn is_problem(received: &str, status: u16, reason: &str) -> bool {
    received.contains(&format!("HTTP/1.1 {status} "))
        && received.contains("content-type: application/problem+json\r\n")
        && received.contains("connection: close\r\n")
        && received.contains(&format!(r#""reason":"{reason}""#))
}

#[tokio::test(start_paused = true)]
async fn every_way_to_send_a_body_leaves_the_connection_usable() {
    let upgrade =
        "connection: Upgrade, HTTP2-Settings\r\nupgrade: h2c\r\nhttp2-settings: AAEAAEAA\r\n";
    for request in [
        ECHO.to_owned(),
        format!("{ECHO}\r\n"),
        "POST /echo HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n1\r\nh\r\n1;x=y\r\ni\r\n0\r\nsum: 1\r\n\r\n".into(),
        "POST /echo HTTP/1.0\r\nconnection: keep-alive\r\ncontent-length: 2\r\n\r\nhi".into(),
        format!("POST /echo HTTP/1.1\r\n{upgrade}content-length: 2\r\n\r\nhi"),
    ] {
        for at in 1..request.len() {
            let (first, rest) = request.split_at(at);
            let mut scene = Scene::after(first).await;
            let mut received = scene.receive().await;
            scene.say(rest).await;
            received += &scene.receive().await;
            assert!(received.contains(" 200 OK\r\n") && received.ends_with("\r\n\r\nhi"), "{received}");
            sleep(2 * HTTP_HEAD_WITHIN).await;
            scene.say(ECHO).await;
            assert!(scene.receive().await.ends_with("\r\n\r\nhi"), "{request} at {at}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_expects_it_is_told_to_continue() {
    let head = "HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 2\r\n\r\n";
    let mut scene = Scene::after(&format!("POST /echo {head}")).await;
    assert_eq!(scene.receive().await, "HTTP/1.1 100 Continue\r\n\r\n");
    scene.say("hi").await;
    assert!(scene.receive().await.ends_with("hi"));
    scene.say(&format!("POST /other {head}")).await;
    let received = scene.receive_all().await;
    assert!(received.starts_with("HTTP/1.1 200") && received.contains("connection: close"));
}

#[tokio::test(start_paused = true)]
async fn pipelined_requests_are_answered_in_order_up_to_a_broken_one() {
    let later = (0..40).map(|it| ECHO.replace("hi", &format!("{it:02}")));
    let mut scene = Scene::after(WAIT).await;
    scene.say(&String::from_iter(later)).await;
    scene.say("nonsense\r\n\r\n").await;
    let received = scene.receive_all().await;
    let bodies = received.split("\r\n\r\n").skip(1).map(|it| &it[..2]);
    let numbers = String::from_iter((0..40).map(|it| format!("{it:02}")));
    assert_eq!(String::from_iter(bodies), format!("hi{numbers}{{\""));
    assert!(is_problem(&received, 400, "MALFORMED"), "{received}");
}

#[tokio::test(start_paused = true)]
async fn a_hang_up_ends_a_request_at_once_whatever_came_before_it() {
    for behind in [
        String::new(),
        "\r\n".into(),
        "POST".into(),
        ECHO.repeat(500),
    ] {
        for is_half in [false, true] {
            let mut scene = Scene::after(WAIT).await;
            assert_eq!(scene.receive().await, "");
            scene.say(&behind).await;
            scene.theirs.shutdown().await.unwrap();
            let _kept = is_half.then_some(scene.theirs);
            assert!(
                scene.served.await.unwrap() < Duration::from_millis(10),
                "{behind}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_sends_all_of_an_unwanted_body_gets_its_answer() {
    let mut scene = Scene::after("POST /other HTTP/1.1\r\ncontent-length: 1000000\r\n\r\n").await;
    scene.say(&"x".repeat(1_000_000)).await;
    let received = scene.receive_all().await;
    assert!(received.contains("connection: close\r\n") && received.ends_with("early"));
    assert_eq!(scene.served.await.unwrap(), HTTP_LINGER);
}

#[tokio::test(start_paused = true)]
async fn headers_are_taken_up_to_their_bounds() {
    let with = |headers: String| format!("GET /other HTTP/1.1\r\n{headers}\r\n");
    let fill = HTTP_HEAD_BYTES_MAX as usize - with("cookie: \r\n".into()).len();
    let cookie = |bytes| with(format!("cookie: {}\r\n", "x".repeat(bytes)));
    let many = |count| with("a: b\r\n".repeat(count));
    for within in [cookie(fill), many(HTTP_HEADERS_MAX)] {
        assert!(
            Scene::after(&within)
                .await
                .receive()
                .await
                .ends_with("early")
        );
    }
    for beyond in [
        cookie(fill + 1),
        cookie(9 * fill),
        many(HTTP_HEADERS_MAX + 1),
    ] {
        let received = Scene::after(&beyond).await.receive_all().await;
        assert!(
            received.starts_with("HTTP/1.1 431") && is_problem(&received, 431, "TOO_LARGE"),
            "{received}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn slow_headers_are_refused_and_an_idle_connection_is_closed_in_silence() {
    let mut scene = Scene::after(ECHO).await;
    scene.receive().await;
    sleep(HTTP_IDLE_MAX / 2).await;
    let begun = Instant::now();
    for piece in ["GET ", "/echo ", "HTTP/1.1\r\n", "a: b"] {
        scene.say(piece).await;
        sleep(HTTP_HEAD_WITHIN / 5).await;
    }
    assert!(is_problem(&scene.receive_all().await, 408, "TOO_SLOW"));
    assert_eq!(begun.elapsed(), HTTP_HEAD_WITHIN);

    let begun = Instant::now();
    assert!(Scene::after(WAIT).await.receive_all().await.ends_with("hi"));
    assert_eq!(begun.elapsed(), WAIT_FOR + HTTP_IDLE_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_does_not_read_or_reads_too_slowly_is_cut_off() {
    let large = "GET /large HTTP/1.1\r\n\r\n";
    for requests in [large.to_owned(), ECHO.repeat(80)] {
        let scene = Scene::after(&requests).await;
        assert_eq!(scene.served.await.unwrap(), PIECE_READ_TIMEOUT);
    }
    let mut scene = Scene::after(large).await;
    while scene.theirs.read(&mut [0; PIPE_BYTES]).await.unwrap() > 0 {
        sleep(PIECE_READ_TIMEOUT * 7 / 10).await;
    }
    assert_eq!(scene.served.await.unwrap(), RESPONSE_READ_TIMEOUT);
    assert!(Scene::after(large).await.receive_all().await.len() > 1 << 20);
}

#[tokio::test(start_paused = true)]
async fn a_closing_port_answers_what_it_has_and_waits_for_no_idle_caller() {
    let (mut idle, mut busy) = (Scene::after(ECHO).await, Scene::after(WAIT).await);
    idle.receive().await;
    idle.closing.cancel();
    busy.closing.cancel();
    assert!(idle.served.await.unwrap() < Duration::from_millis(10));
    let received = busy.receive_all().await;
    assert!(received.contains("connection: close\r\n") && received.ends_with("hi"));
}

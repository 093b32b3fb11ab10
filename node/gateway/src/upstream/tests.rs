//! Keys as people save them, signatures as botocore makes them, and what servers on loopback receive.

use super::*;
use crate::config::Config;
use http::Response;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

/// The upstream of a file in `dir`, beside which lies the file `key`.
fn upstream(dir: &Path, api: &str, lines: &str, key: &[u8]) -> Result<Arc<Upstream>, String> {
    std::fs::write(dir.join("key"), key).unwrap();
    let text = format!(
        "limits.connect_timeout = '2s'\n[[route]]\napi = '{api}'\ntarget = 't'\nupstreams = 'a'\n[[upstream]]\nname = 'a'\n{lines}"
    );
    let config = Config::parse_with(&text, &dir.join("g.toml"), false, &[]);
    Ok(config.map_err(|it| it.to_string())?.routes[0].upstreams[0].clone())
}

impl Upstream {
    async fn send(
        &self,
        pool: &Pool,
        request: Request<Bytes>,
    ) -> Result<Response<Incoming>, SendError> {
        self.connect(pool, request).await?.send().await
    }
}

fn post(path: &str, body: &'static str) -> Request<Bytes> {
    let head = Request::post(path).header("content-type", "application/json");
    head.header("host", "caller.test")
        .body(body.into())
        .unwrap()
}

/// Reads the head of a request without a body, and answers it.
async fn serve(stream: &mut BufReader<TcpStream>, answer: &str) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0, "{head}");
    }
    stream.write_all(answer.as_bytes()).await.unwrap();
    head
}

async fn accept(listener: &TcpListener) -> BufReader<TcpStream> {
    BufReader::new(listener.accept().await.unwrap().0)
}

const WITH_KEY: &str = "url = 'http://127.0.0.1:1/v1'\nkey_file = 'key'";

#[test]
fn a_key_is_read_however_it_was_saved() {
    #[rustfmt::skip]
    let cases: [(&[u8], Result<(), &str>); 15] = [
        (b"hush==", Ok(())), (b" hush==\r\n\r\n", Ok(())), (b"\xef\xbb\xbfhush==\n", Ok(())), (b"\"hush==\"\n", Ok(())),
        (b"'bearer hush=='", Ok(())), (b"Bearer \"hush==\"", Ok(())), ("\u{201c}hush==\u{201d}\u{a0}".as_bytes(), Ok(())),
        (b"\xff\xfeh\0u\0s\0h\0=\0=\0\r\0\n\0", Ok(())), (b"\xfe\xff\0h\0u\0s\0h\0=\0=", Ok(())),
        (b"h\0u\0s\0h\0", Err("is not text")), (b"Bearer \n", Err("is empty")), (b"hush\nhush", Err("several lines")),
        (b"export API_KEY=hush", Err("NAME=value")), (b"{\"key\": \"hush\"}", Err("JSON")), (b"\"hush", Err("stray quote")),
    ];
    let dir = tempfile::tempdir().unwrap();
    for (bytes, expected) in cases {
        match (upstream(dir.path(), "openai", WITH_KEY, bytes), expected) {
            (Ok(upstream), Ok(())) => assert_eq!(*upstream.secrets(), ["hush=="]),
            (Err(error), Err(part)) => {
                assert!(error.contains(part) && !error.contains("hush"), "{error}")
            }
            (found, _) => panic!("{bytes:?}: {found:?}"),
        }
    }
}

#[test]
fn a_file_that_is_not_whole_keeps_the_last_key_and_warns_once() {
    let dir = tempfile::tempdir().unwrap();
    let upstream = upstream(dir.path(), "openai", WITH_KEY, b"first").unwrap();
    #[rustfmt::skip]
    let steps = [
        (None, "first", true), (None, "first", false), (Some(""), "first", true), (Some(""), "first", false),
        (Some("fir"), "first", true), (Some("fir"), "first", false), (Some("second\n"), "second", false),
        (Some("thi"), "second", false), (Some("third"), "second", false), (Some("third"), "third", false),
        (Some("eyJa.b"), "third", true), (None, "third", true),
    ];
    for (step, (text, key, warns)) in steps.into_iter().enumerate() {
        let file = dir.path().join("key");
        drop(std::fs::remove_file(&file));
        text.into_iter()
            .for_each(|it| std::fs::write(&file, it).unwrap());
        let warning = upstream.credential.as_ref().unwrap().refresh();
        assert_eq!(
            (&upstream.secrets()[0][..], warning.is_some()),
            (key.as_bytes(), warns),
            "{step}"
        );
    }
    assert_eq!(*upstream.secrets(), ["third", "second", "first"]);
}

/// The signatures are those of botocore 1.43 for the same requests, with the example credentials of AWS's documentation.
#[tokio::test]
async fn signatures_equal_those_of_botocore() {
    let file = "\u{feff}; keys\r\n[default]\r\naws_access_key_id = AKIDEXAMPLE # note\r\n\
        AWS_SECRET_ACCESS_KEY=wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY\r\n[profile session]\naws_access_key_id=AKIDEXAMPLE\n\
        aws_secret_access_key=wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY\naws_session_token = SESSIONTOKENEXAMPLE/+=";
    let dir = tempfile::tempdir().unwrap();
    let upstream = upstream(
        dir.path(),
        "bedrock",
        "url = 'http://bedrock-runtime.us-east-1.amazonaws.com'",
        b"",
    )
    .unwrap();
    #[rustfmt::skip]
    let cases = [
        ("default", "/model/anthropic.claude-v2%3A1/converse", "2faf4bdcb082f505d23600b12b5eac2795e436a56c00b51f8bbfa9ecf46cf0dc"),
        ("default", "/model/a.b:0/invoke?b=2&a=x%20y", "4d6b469d36c7fab4cb422acaa623d2f33cce510bc23d3bd983816b87fc2207d0"),
        ("session", "/model/arn%3Aaws%3Abedrock%3Aus-east-1%3A123456789012%3Ainference-profile%2Fus.a.b-v1%3A0/converse-stream",
            "cd19b76bd48eb0f9813385812cc82a0f2c1ffb3298519254ce7f3a10906ad418"),
    ];
    std::fs::write(dir.path().join("aws"), file).unwrap();
    let text = read_text(&dir.path().join("aws")).unwrap();
    for (profile, path, signature) in cases {
        let keys = AwsKeys::from_file(text.expose(), profile, "us-east-1").unwrap();
        let mut request = post(path, r#"{"messages":[]}"#);
        (request.headers_mut()).insert("x-amz-security-token", "callers".parse().unwrap());
        upstream.address(&mut request).unwrap();
        let digest = aws::digest(request.body().clone()).await.unwrap();
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_735_787_045);
        keys.sign(&mut request, digest, now).unwrap();
        let header = &request.headers()["authorization"];
        assert!(
            header.to_str().unwrap().ends_with(signature) && header.is_sensitive(),
            "{path}"
        );
        assert_eq!(request.uri().path_and_query().unwrap(), path);
    }
    let cut = "[default]\naws_access_key_id=ASIAEXAMPLE\naws_secret_access_key=s\n";
    let error = AwsKeys::from_file(cut, "default", "r").err().unwrap();
    assert!(error.contains("lacks aws_session_token"), "{error}");
}

#[tokio::test]
async fn one_connection_carries_each_apis_key_across_reloads_and_no_redirect_is_followed() {
    let (dir, pool) = (tempfile::tempdir().unwrap(), Pool::over(None));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (host, mut stream) = (listener.local_addr().unwrap(), None);
    for (api, more, expected) in [
        ("openai", "", "authorization: Bearer k"),
        ("openai", "key_header = 'API-Key'", "api-key: k"),
        (
            "openai",
            "headers.content-type = 'a/b'",
            "content-type: a/b",
        ),
        ("azure", "", "api-key: k"),
        ("anthropic", "", "x-api-key: k"),
        ("gemini", "", "x-goog-api-key: k"),
        ("bedrock", "", "authorization: Bearer k"),
    ] {
        let lines = format!("url = 'http://{host}/base/'\nkey_file = 'key'\n{more}");
        let upstream = upstream(dir.path(), api, &lines, b"k").unwrap();
        let served = async {
            if stream.is_none() {
                stream = Some(accept(&listener).await);
            }
            let moved = "HTTP/1.1 307 Moved\r\nlocation: /x\r\ncontent-length: 0\r\n\r\n";
            serve(stream.as_mut().unwrap(), moved).await
        };
        let (answer, head) = tokio::join!(upstream.send(&pool, post("/a%2Fb?c=d", "")), served);
        assert_eq!(answer.as_ref().unwrap().status(), 307);
        answer.unwrap().into_body().collect().await.unwrap();
        assert!(
            head.starts_with("POST /base/a%2Fb?c=d HTTP/1.1\r\n"),
            "{head}"
        );
        for line in [expected, &format!("host: {host}"), "content-length: 0"] {
            assert!(head.contains(&format!("\n{line}\r")), "{head}");
        }
    }
}

#[tokio::test]
async fn a_request_is_broken_only_once_it_was_written() {
    let (dir, pool) = (tempfile::tempdir().unwrap(), Pool::over(None));
    std::fs::write(
        dir.path().join("ca"),
        include_str!("../config/tests/authority.pem"),
    )
    .unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let host = socket.local_addr().unwrap();
    let at = |scheme| {
        upstream(
            dir.path(),
            "openai",
            &format!("url = '{scheme}://{host}/v1'\nca = 'ca'"),
            b"",
        )
        .unwrap()
    };
    let (plain, tls) = (at("http"), at("https"));
    let refused = plain.send(&pool, post("/a", "")).await;
    assert!(matches!(refused, Err(SendError::NotSent(_))), "{refused:?}");

    let listener = socket.listen(8).unwrap();
    let hang_up = async || accept(&listener).await.read_u8().await.unwrap();
    let (no_handshake, first) = tokio::join!(tls.send(&pool, post("/a", "")), hang_up());
    assert!(
        matches!(no_handshake, Err(SendError::NotSent(_))) && first == 0x16,
        "{no_handshake:?}"
    );
    let (broken, first) = tokio::join!(plain.send(&pool, post("/a", "")), hang_up());
    assert!(
        matches!(broken, Err(SendError::Broken(_))) && first == b'P',
        "{broken:?}"
    );

    tokio::time::pause();
    let silent = tls.send(&pool, post("/a", "")).await;
    assert!(matches!(silent, Err(SendError::NotSent(_))), "{silent:?}");
}

#[tokio::test]
async fn the_connection_of_a_request_that_is_held_back_serves_the_next_and_is_closed_when_idle() {
    let (dir, pool) = (tempfile::tempdir().unwrap(), Pool::over(None));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let lines = format!("url = 'http://{}'", listener.local_addr().unwrap());
    let upstream = upstream(dir.path(), "openai", &lines, b"").unwrap();
    drop(upstream.connect(&pool, post("/late", "")).await.unwrap());
    let mut stream = accept(&listener).await;
    let (answer, head) = tokio::join!(
        upstream.send(&pool, post("/next", "")),
        serve(&mut stream, OK)
    );
    assert!(answer.is_ok() && head.starts_with("POST /next "), "{head}");

    tokio::time::pause();
    let began = tokio::time::Instant::now();
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    assert!(began.elapsed() > upstream.dialer.idle_timeout() / 2);
}

#[tokio::test]
async fn a_proxy_is_asked_for_a_tunnel() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = listener.local_addr().unwrap();
    let lines =
        format!("url = 'http://llm.test/v1'\nproxy = 'http://{proxy}'\nproxy_auth_file = 'key'");
    let upstream = upstream(dir.path(), "openai", &lines, b"me:pass\n").unwrap();
    let served = async {
        let mut stream = accept(&listener).await;
        let tunnel = serve(&mut stream, "HTTP/1.1 200 OK\r\n\r\n").await;
        (tunnel, serve(&mut stream, OK).await)
    };
    let pool = Pool::over(None);
    let (answer, (tunnel, head)) = tokio::join!(upstream.send(&pool, post("/a", "")), served);
    assert_eq!(answer.unwrap().status(), 200);
    assert!(
        tunnel.starts_with("CONNECT llm.test:80 ") && tunnel.contains("Basic bWU6cGFzcw=="),
        "{tunnel}"
    );
    assert!(
        head.starts_with("POST /v1/a ") && !head.contains("Basic"),
        "{head}"
    );
}

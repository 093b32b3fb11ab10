//! Requests that are wrong, or unusual.

use super::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use weir_node::limits::BODY_BYTES_MAX;

#[tokio::test]
async fn an_error_names_its_field_as_the_caller_wrote_it() {
    let cluster = start_with_policy(1, ONE_SLOT).await;
    let node = Caller::of(&cluster, leader(&cluster));
    let admitted = node.post("admit", &call(json!({}))).await.ok();
    let release = |more| with(json!({"grant": admitted["grant"]}), more);
    let sent = json!({"target": TARGET, "id": "a", "actual": {"requests": 1}});
    let cases = [
        ("admit", call(json!({"wait": 5})), "wait"),
        ("admit", call(json!({"wait_ms": 120_001})), "wait_ms"),
        ("admit", call(json!({"deadline_ms": 1e12})), "deadline_ms"),
        (
            "admit",
            call(json!({"send_within_ms": 0})),
            "send_within_ms",
        ),
        ("admit", call(json!({"id": "a".repeat(129)})), "id"),
        ("admit", call(json!({"attempt": "1"})), "attempt"),
        ("admit", call(json!({"ticket": "t"})), "ticket"),
        ("admit", call(json!({"target": ""})), "target"),
        ("admit", call(json!({"tenant": ""})), "tenant"),
        ("admit", call(json!({"cost": {}})), "cost"),
        (
            "release",
            release(json!({"retry_after_ms": 5})),
            "retry_after_ms",
        ),
        (
            "release",
            release(json!({"sent_late_ms": 1e12})),
            "sent_late_ms",
        ),
        ("cancel", json!({}), "ticket"),
        ("cancel", json!({"target": TARGET}), "ticket"),
        ("report", json!({"calls": []}), "calls"),
        (
            "report",
            json!({"calls": [sent, with(sent.clone(), json!({"id": ""}))]}),
            "calls[1].id",
        ),
        ("admit?wait_ms=5", call(json!({})), "query"),
    ];
    for (verb, message, field) in cases {
        let problem = node.post(verb, &message).await.problem(400, "MALFORMED");
        assert_eq!(problem["errors"][0]["field"], field, "{problem}");
        assert!(!problem.to_string().contains("_us"), "{problem}");
    }
    let typo = node
        .post("admit", &call(json!({"target": "demo/chit"})))
        .await;
    assert!(
        typo.problem(404, "TARGET_UNKNOWN")["detail"]
            .as_str()
            .unwrap()
            .contains(TARGET)
    );
    let typo = node
        .post("relase", &json!({}))
        .await
        .problem(404, "PATH_UNKNOWN");
    assert!(typo["detail"].as_str().unwrap().ends_with("/v1/release?"));
    let get = Reply::to(node.http.get(format!("{}/v1/admit", node.url))).await;
    assert_eq!(get.headers["allow"], "POST");
    get.problem(405, "METHOD_UNKNOWN");
    let head = node.http.head(format!("{}/v1/targets", node.url)).send();
    assert_eq!(head.await.unwrap().status(), 200);
    assert_eq!(target(&cluster).await.grants, 1);
}

#[tokio::test]
async fn a_body_is_read_whatever_its_media_type_but_within_bounds() {
    let cluster = start_with_policy(1, ONE_SLOT).await;
    let node = Caller::of(&cluster, leader(&cluster));
    let cancel = |id: &str| json!({"target": TARGET, "id": id}).to_string();
    let cases = [
        (
            "content-type",
            "application/x-www-form-urlencoded",
            cancel("é"),
            200,
        ),
        (
            "content-type",
            "application/json; charset=\"UTF-8\"",
            format!("\u{feff}{}", cancel("é")),
            200,
        ),
        (
            "content-type",
            "text/plain; charset=ISO-8859-1",
            cancel("e"),
            200,
        ),
        (
            "content-type",
            "text/plain; charset=ISO-8859-1",
            cancel("é"),
            415,
        ),
        ("content-encoding", "gzip", cancel("e"), 415),
    ];
    for (name, value, body, status) in cases {
        let reply = Reply::to(node.request("cancel").header(name, value).body(body)).await;
        assert_eq!(reply.status, status, "{value}: {}", reply.body);
    }

    let chunk = format!(
        "{:x}\r\n{}",
        BODY_BYTES_MAX + 1,
        " ".repeat(BODY_BYTES_MAX + 1)
    );
    let raw = [
        ("content-length: 999999999999\r\n\r\n".to_owned(), "413"),
        (format!("transfer-encoding: chunked\r\n\r\n{chunk}"), "413"),
        ("content-length: 9\r\n\r\n{".to_owned(), "408"),
    ];
    for (rest, status) in raw {
        let mut stream = TcpStream::connect(&node.url["http://".len()..])
            .await
            .unwrap();
        let request = format!("POST /v1/admit HTTP/1.1\r\nhost: weir\r\n{rest}");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut begin = [0; 12];
        stream.read_exact(&mut begin).await.unwrap();
        assert_eq!(
            String::from_utf8_lossy(&begin),
            format!("HTTP/1.1 {status}")
        );
    }
}

#[tokio::test]
async fn the_count_of_a_clients_asks_has_to_be_a_number() {
    let cluster = start_with_policy(1, ONE_SLOT).await;
    let node = Caller::of(&cluster, leader(&cluster));
    let ask = |asks| {
        let request = node.request("admit").header("Weir-Asks", asks);
        Reply::to(request.body(call(json!({})).to_string()))
    };
    let problem = ask("few").await.problem(400, "MALFORMED");
    assert_eq!(problem["errors"][0]["field"], "Weir-Asks", "{problem}");
    ask("3").await.ok();
}

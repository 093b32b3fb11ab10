//! Who may call, and whose grants.

use super::*;
use crate::frontend::{add, secure};
use weir_proto::v1::Role;

#[tokio::test]
async fn a_grant_is_of_use_only_to_its_principal_and_only_as_it_is() {
    let cluster = start_with_policy(3, ONE_SLOT).await;
    let ops = secure(&cluster).await;
    add(&ops, "other", Role::Client, "*", None).await;
    cluster.settled(PATIENCE).await.unwrap();
    let nobody = Caller::of(&cluster, follower(&cluster));
    let [fleet, other, admin] = ["fleet", "other", "ops"].map(|token| Caller {
        token: Some(token),
        ..nobody.clone()
    });

    let refused = nobody.post("admit", &call(json!({}))).await;
    assert_eq!(refused.headers["www-authenticate"], "Bearer");
    refused.problem(401, "UNAUTHENTICATED");
    admin
        .post("admit", &call(json!({})))
        .await
        .problem(403, "FORBIDDEN");
    let foreign = call(json!({"tenant": "globex"}));
    fleet
        .post("admit", &foreign)
        .await
        .problem(403, "FORBIDDEN");

    let admitted = fleet.post("admit", &call(json!({}))).await.ok();
    assert_eq!(admitted["extend_every_ms"], 100_000);
    let deferred = fleet
        .post("admit", &call(json!({})))
        .await
        .problem(429, "DEFERRED");
    let (grant, ticket) = (
        json!({"grant": admitted["grant"]}),
        json!({"ticket": deferred["ticket"]}),
    );
    for (verb, message) in [
        ("release", &grant),
        ("extend", &grant),
        ("cancel", &ticket),
        ("admit", &call(ticket.clone())),
    ] {
        other.post(verb, message).await.problem(403, "NOT_OWNER");
    }
    let text = admitted["grant"].as_str().unwrap();
    let flipped = format!(
        "{}{}{}",
        &text[..20],
        if &text[20..21] == "A" { "B" } else { "A" },
        &text[21..]
    );
    for forged in [&*flipped, "0.7.0", "", deferred["ticket"].as_str().unwrap()] {
        let problem = fleet
            .post("release", &json!({"grant": forged}))
            .await
            .problem(400, "MALFORMED");
        assert_eq!(problem["errors"][0]["field"], "grant");
    }
    assert_eq!(
        fleet.post("release", &grant).await.ok()["status"],
        "applied"
    );
}

#[tokio::test]
async fn a_page_from_another_site_cannot_call_an_open_cluster() {
    let listed =
        |config: &mut weir_node::config::Config| config.http.hosts = vec!["*.corp.example".into()];
    let cluster = start_configured(1, ONE_SLOT, listed).await;
    let node = Caller::of(&cluster, leader(&cluster));
    let cases: &[(&[(&str, &str)], u16)] = &[
        (&[("origin", "https://evil.example")], 403),
        (&[("origin", "null")], 403),
        (&[("origin", "http://127.0.0.1:1")], 403),
        (&[("sec-fetch-site", "cross-site")], 403),
        (
            &[
                ("host", "evil.example:7400"),
                ("origin", "http://evil.example:7400"),
            ],
            403,
        ),
        (&[("host", "evil.example")], 403),
        (
            &[("origin", &node.url), ("sec-fetch-site", "same-origin")],
            200,
        ),
        (&[("host", "weir:7400")], 200),
        (&[("host", "weir.corp.example")], 200),
    ];
    let cancel = json!({"target": TARGET, "id": "none"});
    for (headers, status) in cases {
        let request = node.request("cancel").json(&cancel);
        let reply = Reply::to(
            headers
                .iter()
                .fold(request, |it, (name, value)| it.header(*name, *value)),
        )
        .await;
        assert_eq!(reply.status, *status, "{headers:?}: {}", reply.body);
    }
}

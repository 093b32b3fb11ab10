//! The upstreams, the affinity and the requests of routed calls.

use super::*;
use crate::config::PolicyUpstreams;
use std::collections::BTreeSet;
use weir_client::wire;

const FILE: &str = r#"
upstream = [
  { name = "a", url = "http://127.0.0.1:1/v1" },
  { name = "b", url = "http://127.0.0.1:2/v1", models = { m = "m-at-b", only-b = "only-b" } },
  { name = "c", url = "http://127.0.0.1:3/v1", provider = "mistral" },
]
route = [
  { prefix = "/plain", api = "openai", target = "t", upstreams = ["a", "b", "c"], allow = ["POST *", "GET files/*", "file_id"] },
  { prefix = "/shared", api = "openai", target = "t", upstreams = ["a", "b", "c"], stateful = ["b", "c"], allow = ["GET files/*"] },
  { prefix = "/turned", api = "openai", target = "t", upstreams = ["c", "b"], stateful = ["c", "b"] },
  { prefix = "/free", api = "openai", target = "t", upstreams = ["a", "b", "c"], pin_responses = false },
  { prefix = "/claude", api = "anthropic", target = "t", upstreams = ["a", "c"] },
  { prefix = "/web", api = "http", target = "t", upstreams = ["a", "c"], allow = ["GET *"] },
]"#;

static ROUTED: LazyLock<Vec<Arc<Route>>> = LazyLock::new(|| {
    Config::parse(FILE, Path::new("g.toml"), false)
        .unwrap()
        .routes
});

/// Each of the policy's `upstreams` is a name, with `=MODEL` if it serves only one, or `@PRIORITY` if it has an `only`.
fn routed(upstreams: &str, tenant: &str, parts: Parts, body: &str) -> Result<Prepared, Refusal> {
    let upstreams = upstreams.split_whitespace().map(|text| {
        let mut parts = text.split('@');
        let mut words = parts.next().unwrap().split('=').map(str::to_owned);
        wire::Upstream {
            name: words.next().unwrap(),
            models: words.collect(),
            only: parts
                .map(|it| {
                    (
                        "priority".to_owned(),
                        wire::Names {
                            names: vec![it.to_owned()],
                        },
                    )
                })
                .collect(),
            ..wire::Upstream::default()
        }
    });
    let policy = &PolicyUpstreams::of(&wire::Policy {
        upstreams: upstreams.collect(),
        ..wire::Policy::default()
    });
    let (route, endpoint) = route_of(&ROUTED, &parts).map_err(|(_, it)| it)?;
    let (body, routing) = (
        Bytes::from(body.to_owned()),
        Routing {
            tenant: &tenant.into(),
            is_priced: true,
            has_budget: false,
            priority: "high",
            policy,
        },
    );
    prepare(route, &endpoint, parts, body, &|_| true, Some(routing))
}

fn names(prepared: &Prepared) -> String {
    String::from_iter(prepared.upstreams().iter().map(|it| it.name.as_str()))
}

#[test]
fn a_call_lists_the_upstreams_that_may_serve_it() {
    let (chat, m) = ("POST /plain/chat/completions", r#"{"model":"m"}"#);
    let with_file = r#"{"model":"m","messages":[{"content":[{"file":{"file_id":"f"}}]}]}"#;
    #[rustfmt::skip]
    let rows = [
        ("a b c", chat, m, "abc"),
        ("a b c", chat, r#"{"model":"n"}"#, "ac"),
        ("a=n b c", chat, m, "bc"),
        ("a c", chat, m, "ac"),
        ("", chat, m, "b alone"),
        ("x y", chat, m, "b alone"),
        ("a=n b=n c=n", chat, m, "404"),
        ("a=n c=n", chat, r#"{"model":"only-b"}"#, "500"),
        ("a b c", chat, with_file, "a"),
        ("a b c", "POST /plain/responses", m, "a"),
        ("a=n b c", "POST /plain/responses", m, "b"),
        ("a b=n c", "POST /plain/responses", m, "a"),
        ("a b@low c@high", "POST /shared/responses", m, "c"),
        ("a b@high c@low", "POST /shared/responses", m, "b"),
        ("a@low b c", "POST /plain/responses", m, "b"),
        ("a@low b@low c@low", "POST /plain/responses", m, "a"),
        ("a b c", "POST /free/responses", m, "abc"),
        ("a b c", "POST /plain/images/generations", m, "abc"),
        ("a b c", "POST /plain/assistants", m, "a"),
        ("a b c", "GET /plain/files/f", "", "a"),
        ("b c", "GET /plain/files/f", "", "500"),
        ("a b c", "GET /web/find", "", "ac"),
    ];
    for (policy, call, body, expected) in rows {
        let found = match routed(policy, "acme", head(call, &[]), body) {
            Ok(it) if it.is_routed() => names(&it),
            Ok(it) => format!("{} alone", names(&it)),
            Err(refusal) => refusal.cause.status().as_u16().to_string(),
        };
        assert_eq!(found, expected, "{policy}: {call} {body}");
    }
}

#[test]
fn a_tenants_state_has_one_upstream_whatever_the_order_of_the_list() {
    let mut used = BTreeSet::new();
    for tenant in (0..32).map(|it| format!("t{it}")) {
        let of = |call: &str, body: &str| {
            names(&routed("a b c", &tenant, head(call, &[]), body).unwrap())
        };
        let own = of("POST /shared/responses", r#"{"model":"m"}"#);
        let both = if own == "b" { "bc" } else { "cb" };
        assert_eq!(of("GET /shared/files/f", ""), both);
        assert_eq!(of("POST /turned/responses", r#"{"model":"m"}"#), own);
        used.insert(own);
    }
    assert_eq!(Vec::from_iter(used), ["b", "c"]);
}

#[test]
fn the_calls_of_a_conversation_have_one_affinity_and_no_other_has_it() {
    let (chat, claude) = ("POST /plain/chat/completions", "POST /claude/v1/messages");
    let session = &["x-weir-session: s"][..];
    // The first field tells the conversation.
    #[rustfmt::skip]
    let rows: &[(u8, &str, &str, &[&str], &str)] = &[
        (1, "t", chat, &[], r#""messages":[{"role":"system","content":"S"},{"content":"A","role":"user"}]"#),
        (1, "t", chat, &[], r#""messages" : [{"content":"S","role":"system"},{"role":"user","content":"A"},{"content":"more"}],"user":"u""#),
        (1, "t", claude, &[], r#""system":"S","messages":[{"content":[{"type":"text","text":"A","cache_control":{"type":"ephemeral"}}]}]"#),
        (1, "t", claude, &[], r#""system":[{"text":"S"}],"messages":[{"content":"A"},{"content":"more"}],"tools":[{"name":"n"}]"#),
        (1, "t", "POST /free/responses", &[], r#""instructions":"S","input":"A""#),
        (2, "t", chat, &[], r#""messages":[{"role":"system","content":"S"},{"role":"user","content":"B"}]"#),
        (3, "t", chat, &[], r#""messages":[{"role":"system","content":"T"},{"role":"user","content":"A"}]"#),
        (4, "u", chat, &[], r#""messages":[{"role":"system","content":"S"},{"role":"user","content":"A"}]"#),
        (5, "t", chat, &[], r#""prompt_cache_key":"k","messages":[{"content":"A"}]"#),
        (5, "t", chat, &[], r#""messages":[{"content":"B"}],"prompt_cache_key":"k""#),
        (6, "t", chat, session, r#""prompt_cache_key":"k""#),
        (6, "t", chat, session, r#""messages":[{"content":"B"}]"#),
        (7, "u", chat, session, r#""messages":[{"content":"B"}]"#),
        (1, "t", claude, &[], r#""system":[{"text":"x-anthropic-billing-header: cch=1;"},{"text":"S"}],"messages":[{"content":"A"}]"#),
        (1, "t", claude, &[], r#""system":"S","messages":[{"content":"A"}],"metadata":{"user_id":"ann"}"#),
        (6, "t", claude, &["x-claude-code-session-id: s"], r#""messages":[{"content":"C"}]"#),
        (6, "t", chat, &["session_id: s"], r#""messages":[{"content":"D"}]"#),
        (8, "t", claude, &[], r#""messages":[{"content":"A"}],"metadata":{"user_id":"ann_session_1"}"#),
        (8, "t", claude, &[], r#""metadata":{"user_id":"ann_session_1"},"messages":[{"content":"B"}]"#),
        (0, "t", "POST /plain/embeddings", &[], r#""input":"A""#),
        (0, "t", chat, &[], r#""prompt_cache_key":"","messages":[]"#),
    ];
    let found = Vec::from_iter(rows.iter().map(|(_, tenant, call, headers, fields)| {
        let body = format!(r#"{{"model":"m",{fields}}}"#);
        let affinity = routed("a c", tenant, head(call, headers), &body)
            .unwrap()
            .affinity;
        affinity.map(|it| it.as_ref().to_vec())
    }));
    for (row, affinity) in rows.iter().zip(&found) {
        assert_eq!(affinity.is_none(), row.0 == 0, "{row:?}");
        for (other, its) in rows.iter().zip(&found) {
            assert_eq!(affinity == its, row.0 == other.0, "{row:?} {other:?}");
        }
    }
}

#[test]
fn signed_reasoning_is_found_in_each_api() {
    #[rustfmt::skip]
    let rows = [
        (r#""messages":[{"content":[{"type":"thinking","signature":"s"}]}]"#, true),
        (r#""messages":[{"content":[{"type":"redacted_thinking","data":"d"}]}]"#, true),
        (r#""messages":[{"content":[{"reasoningContent":{"reasoningText":{"signature":"s"}}}]}]"#, true),
        (r#""messages":[{"tool_calls":[{"extra_content":{"google":{"thought_signature":"s"}}}]}]"#, true),
        (r#""contents":[{"parts":[{"thoughtSignature":"s"}]}]"#, true),
        (r#""input":[{"type":"compaction","encrypted_content":"e"}]"#, true),
        (r#""input":[{"type":"reasoning","id":"rs_1"}]"#, true),
        (r#""messages":[{"content":[{"type":"tool_use","input":{"signature":"s"}}]}]"#, false),
        (r#""input":"A","include":["reasoning.encrypted_content"]"#, false),
    ];
    for (fields, expected) in rows {
        let body = format!(r#"{{"model":"m",{fields}}}"#);
        let call = routed("a c", "t", head("POST /free/responses", &[]), &body).unwrap();
        assert_eq!(call.is_signed(), expected, "{fields}");
    }
}

#[test]
fn each_upstream_gets_its_own_request_whichever_had_it_before() {
    let sent = r#"{"model" : "\u006d", "stream":true}"#;
    let usage = r#","stream_options":{"include_usage":true}}"#;
    let expected = [
        format!(r#"{{"model" : "\u006d", "stream":true{usage}"#),
        format!(r#"{{"model" : "m-at-b", "stream":true{usage}"#),
        sent.to_owned(),
    ];
    let mut call = routed(
        "a b c",
        "t",
        head("POST /plain/chat/completions", &[]),
        sent,
    )
    .unwrap();
    let route = ROUTED.iter().find(|it| it.prefix == "/plain").unwrap();
    for at in [0, 1, 2, 0, 2, 1, 1, 0] {
        call.aim_at(route, route.upstreams[at].clone()).unwrap();
        assert_eq!(call.request().body(), expected[at].as_bytes());
        assert_eq!(call.hides_usage, at != 2);
    }
}

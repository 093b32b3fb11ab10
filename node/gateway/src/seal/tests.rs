use super::*;
use crate::config::Config;
use crate::description::SealedIds;
use bytes::Bytes;
use rand::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;

const SECRET: &str = "0123456789abcdef0123456789abcdef";
const PLACES: [&str; 3] = ["id", "a.id", "a.b.id"];

fn upstreams() -> Vec<Arc<Upstream>> {
    let config = Config::parse(
        include_str!("../request/tests/routes.toml"),
        Path::new("g.toml"),
        false,
    );
    let mut routes = config.unwrap().routes.into_iter();
    routes
        .find(|it| it.prefix == "/pinned")
        .unwrap()
        .upstreams
        .clone()
}

fn sealer(secrets: &str, tenant: &str) -> Sealer {
    Sealer {
        secrets: Arc::new(Secrets::parse(secrets).unwrap()),
        tenant: tenant.into(),
    }
}

/// The expected value comes from Python's `hmac` and `hashlib`.
#[test]
fn the_seal_of_an_id_never_changes() {
    assert_eq!(
        sealer(SECRET, "acme").seal(&upstreams()[0], "resp_1"),
        "a1982dbf1b238800c53f6d4e"
    );
}

#[test]
fn a_seal_opens_only_unaltered_and_for_its_tenant_while_its_secret_is_listed() {
    let (upstreams, other) = (upstreams(), SECRET.replace('0', "x"));
    let sealed = format!(
        "resp_1{}",
        sealer(SECRET, "acme").seal(&upstreams[1], "resp_1")
    );
    let opens = |secrets: &str, tenant: &str, id: &str| {
        sealer(secrets, tenant)
            .open(&upstreams, id)
            .map(|it| it.name.clone())
    };
    assert_eq!(
        opens(
            &format!("# New\r\n{other}\r\n\"{SECRET}\"\r\n"),
            "acme",
            &sealed
        )
        .unwrap(),
        "versioned"
    );
    assert_eq!(
        [
            opens(&other, "acme", &sealed),
            opens(SECRET, "acm", &sealed)
        ],
        [None, None]
    );
    for at in 0..sealed.len() {
        let (before, after) = (&sealed[..at], &sealed[at + 1..]);
        for altered in ["", "0", "f", "é"].map(|it| [before, it, after].concat()) {
            assert_eq!(
                opens(SECRET, "acme", &altered).is_some(),
                altered == sealed,
                "{altered}"
            );
        }
    }
}

fn document(rng: &mut StdRng, depth: u32) -> Value {
    let keys = ["id", "id", "a", "a", "b", "a.id", "a.b", "", "c\"id"];
    match rng.random_range(if depth == 0 {
        0..1
    } else if depth < 5 {
        0..6
    } else {
        3..6
    }) {
        0 | 1 => {
            Value::from_iter((0..4).map(|_| (*keys.choose(rng).unwrap(), document(rng, depth + 1))))
        }
        2 => Value::from_iter((0..3).map(|_| document(rng, depth + 1))),
        3 => json!(format!("files/x{}", rng.random_range(0..3))),
        4 => json!(["\",\"id\":\"x", "}]\\", "{\"id\":\"y\"}", ""].choose(rng)),
        _ => [json!(null), json!(-1.5), json!(true)]
            .choose(rng)
            .unwrap()
            .clone(),
    }
}

fn sealed(value: &mut Value, place: &[&str], seal: &dyn Fn(&str) -> String) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|it| sealed(it, place, seal)),
        Value::Object(fields) => {
            (fields.iter_mut()).for_each(|(key, it)| sealed(it, &[place, &[key]].concat(), seal));
        }
        Value::String(id)
            if id.starts_with("files/")
                && PLACES
                    .iter()
                    .any(|it| it.split('.').eq(place.iter().copied())) =>
        {
            *id += &seal(id);
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[test]
fn an_answer_gets_seals_at_the_listed_places_and_no_others_wherever_it_is_cut() {
    let (sealer, upstream) = (sealer(SECRET, "acme"), upstreams().remove(0));
    let ids = Arc::new(SealedIds {
        if_set: None,
        unless_set: None,
        unless_false: None,
        places: PLACES.map(String::from).to_vec(),
        links: BTreeMap::new(),
    });
    let mut changed = 0;
    for seed in 0..2_000 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut events = Vec::from_iter((0..3).map(|_| document(rng, 0)));
        let write = |events: &[Value]| match seed % 3 {
            0 => format!("{:#}", events[0]),
            1 => Value::from(events).to_string().replace('/', "\\/"),
            _ => String::from_iter(
                events
                    .iter()
                    .map(|it| format!(": {{\"[\r\nevent: e\ndata: {it}\n\ndata: [DONE]\n\n")),
            ),
        };
        let sent = write(&events);
        (events.iter_mut()).for_each(|it| sealed(it, &[], &|id| sealer.seal(&upstream, id)));
        let mut answer = AnswerSealer::new(sealer.clone(), upstream.clone(), vec![ids.clone()]);
        let chunks = sent
            .as_bytes()
            .chunks(*[1, 2, 7, 60, 9_000].choose(rng).unwrap());
        let passed =
            Vec::from_iter(chunks.map(|it| answer.pass(Bytes::copy_from_slice(it)))).concat();
        assert_eq!(
            str::from_utf8(&passed).unwrap(),
            write(&events),
            "seed {seed}"
        );
        changed += u32::from(passed != sent.as_bytes());
    }
    assert!(changed > 500, "{changed}");
}

#[test]
fn a_link_becomes_a_path_with_the_sealed_id_wherever_it_is_cut() {
    let (sealer, upstream) = (sealer(SECRET, "acme"), upstreams().remove(0));
    let ids = Arc::new(SealedIds {
        if_set: None,
        unless_set: None,
        unless_false: None,
        places: vec!["id".into()],
        links: [("url".into(), "/b/{id}/results".into())].into(),
    });
    let id = format!("b_1{}", sealer.seal(&upstream, "b_1"));
    let path = format!("\"/b/{id}/results\"");
    for (url, replaced) in [
        (r#""https://provider.test/b/b_1/results""#, &*path),
        (r#""https:\/\/provider.test\/\"\\""#, &*path),
        ("null", "null"),
    ] {
        let write = |id, url| format!(r#"{{"id":"{id}","url":{url},"a":{{"url":"kept"}}}}"#);
        let sent = write("b_1", url);
        for length in 1..=sent.len() {
            let mut answer = AnswerSealer::new(sealer.clone(), upstream.clone(), vec![ids.clone()]);
            let chunks = sent.as_bytes().chunks(length);
            let passed = Vec::from_iter(chunks.map(|it| answer.pass(Bytes::copy_from_slice(it))));
            assert_eq!(
                passed.concat(),
                write(&id, replaced).as_bytes(),
                "{url} in {length}"
            );
        }
    }
}

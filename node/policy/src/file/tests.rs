use super::*;
use crate::parse_span;

const EXAMPLE: &str = r#"
[[target]]
name = "openai/gpt-5"
reply_window = "100ms"
rejected_counts = false
tenant_weights = { acme = 300 }

[[target.limit]]
dimension = "requests"
cap = 600
per = "60s"

[[target.limit]]
name = "daily"
dimension = "tokens"
cap = 1_000_000
per = "1d"
kind = "bucket"
enforced_by = "us"
burst = "2h"
initial_use = "empty"

[[target.priority]]
name = "interactive"
weight = 600

[[target.priority]]
name = "batch"
weight = 100

[[target]]
name = "payments/charge"
headroom = "off"
estimate = "reserve"
horizon = "1500us"
"#;

#[test]
fn a_file_parses_as_written() {
    let [chat, charge] = parse(EXAMPLE).unwrap().try_into().unwrap();
    assert_eq!(chat.name, "openai/gpt-5");
    assert_eq!(chat.policy.reply_window_us, Some(100_000));
    assert_eq!(chat.policy.rejected_counts(), wire::RejectedCounts::No);
    assert_eq!(chat.policy.headroom(), wire::Headroom::Unspecified);
    assert_eq!(chat.policy.tenant_weights.get("acme"), Some(&300));
    let [requests, daily] = &chat.policy.limits[..] else {
        panic!("two limits")
    };
    assert_eq!(
        (requests.name.as_str(), requests.cap, requests.per_us),
        ("requests", 600, 60_000_000)
    );
    assert_eq!(requests.burst_us, None);
    assert_eq!(
        (daily.name.as_str(), daily.per_us),
        ("daily", 86_400_000_000)
    );
    assert_eq!(daily.kind(), wire::LimitKind::Bucket);
    assert_eq!(daily.enforced_by(), wire::EnforcedBy::Us);
    assert_eq!(daily.burst_us, Some(7_200_000_000));
    assert_eq!(daily.initial_use(), wire::InitialUse::Empty);
    let priorities: Vec<_> = chat
        .policy
        .priorities
        .iter()
        .map(|p| (p.name.as_str(), p.weight))
        .collect();
    assert_eq!(priorities, [("interactive", 600), ("batch", 100)]);
    assert_eq!(charge.policy.headroom(), wire::Headroom::Off);
    assert_eq!(charge.policy.estimate(), wire::Estimate::Reserve);
    assert_eq!(charge.policy.horizon_us, 1_500);
}

#[test]
fn a_violation_is_mapped_to_its_line() {
    let [chat, charge] = parse(EXAMPLE).unwrap().try_into().unwrap();
    assert_eq!((chat.mistakes(), charge.mistakes()[0].line), (vec![], 31));
    for (from, to, line) in [
        ("cap = 600", "cap = 70368744177665", 10),
        ("\"1d\"", "\"40d\"", 17),
        ("weight = 100", "weight = 0", 29),
        ("100ms", "100s", 4),
        ("acme = 300", "acme = 0", 6),
    ] {
        let mistakes = parse(&EXAMPLE.replacen(from, to, 1)).unwrap()[0].mistakes();
        assert_eq!(Vec::from_iter(mistakes.iter().map(|it| it.line)), [line]);
    }
}

/// What to replace in the example and by what, the line of the error, and a part of its message.
#[rustfmt::skip]
const MISTAKES: &[(&str, &str, &str, &str)] = &[
    ("name = \"openai/gpt-5\"", "names = \"x\"", "line 3", "unknown field `names`"),
    ("cap = 600", "cap = -1", "line 10: cap", "not -1"),
    ("cap = 600", "cap = 6e2", "line 10: cap", "not 6e2"),
    ("cap = 600", "cap = \"600\"", "line 10: cap", "must be a number of units (0 to 70368744177664) without quotes, not \"600\""),
    ("cap = 600", "cab = 600", "line 10", "unknown field `cab`"),
    ("per = \"60s\"", "per = 60", "line 11: per", "must be a time in quotes, such as \"60s\", not 60"),
    ("per = \"60s\"", "per = \"60\"", "line 11", "must be a whole number with a unit (us, ms, s, m, h or d)"),
    ("per = \"60s\"", "per = \"1.5s\"", "line 11", "must be a whole number"),
    ("per = \"60s\"", "per = \"-1s\"", "line 11", "must be a whole number"),
    ("per = \"60s\"", "per = \"s\"", "line 11", "must be a whole number"),
    ("per = \"60s\"", "per = \"99999999999999d\"", "line 11", "is too long"),
    ("kind = \"bucket\"", "kind = true", "line 18: kind", "must be text in quotes (sliding, bucket, fixed, slots), not true"),
    ("acme = 300", "acme.eu = 300", "line 6: tenant_weights", "needs quotes, as in \"acme.eu\""),
    ("tenant_weights = { acme = 300 }", "[target.tenant_weights]\na = 1\nacme.co.uk = 3", "line 8", "as in \"acme.co.uk\""),
    ("{ acme = 300 }", "{ acme = \"300\" }", "line 6: tenant_weights", "must be a table of tenant = weight"),
    ("kind = \"bucket\"", "kind = \"leaky\"", "line 18", "unknown variant `leaky`"),
    ("weight = 600", "weight = 600\nweights = 1", "line 26", "unknown field `weights`"),
];

#[test]
fn errors_name_the_line() {
    for (from, to, line, message) in MISTAKES {
        let text = EXAMPLE.replacen(from, to, 1);
        let error = parse(&text).map(|_| ()).unwrap_err();
        assert!(
            error.contains(line) && error.contains(message),
            "{to}:\n{error}"
        );
    }
    let error = parse("[[targets]]\nname = \"a\"").map(|_| ()).unwrap_err();
    assert!(
        error.contains("line 1") && error.contains("unknown field `targets`"),
        "{error}"
    );
}

#[test]
fn tables_may_be_written_inline() {
    let policy = |rest| {
        parse(&format!("[[target]]\nname = 'a'\n{rest}"))
            .unwrap()
            .remove(0)
            .policy
    };
    let usual = policy("[[target.priority]]\nname = 'p'\nweight = 16");
    assert_eq!(policy("priority = [{ weight = 0x10, name = 'p' }]"), usual);
    assert_eq!(policy("priority = [['p', 16]]"), usual);
}

#[test]
fn single_brackets_are_explained() {
    let error = parse("[target]\nname = \"a\"\n").unwrap_err();
    let expected = "must be written as [[target]] with two brackets, not [target]";
    assert_eq!(error, format!("line 1: target {expected}"));
    let error = parse("[[target]]\nname = \"a\"\n[target.limit]\ncap = 1\n").unwrap_err();
    let expected = "must be written as [[target.limit]] with two brackets, not [target.limit]";
    assert_eq!(error, format!("line 3: limit {expected}"));
}

#[test]
fn zero_is_not_taken_for_the_default() {
    let zeros = "default_tenant_weight = 0\nhorizon = \"0s\"\nreply_window";
    let text = EXAMPLE.replacen("reply_window", zeros, 1);
    let [chat, _] = parse(&text).unwrap().try_into().unwrap();
    let wrong = chat.violations().into_iter();
    let wrong: Vec<String> = wrong.map(|violation| violation.field).collect();
    assert_eq!(wrong, ["policy.default_tenant_weight", "policy.horizon_us"]);
}

#[test]
fn spans() {
    for (text, us) in [
        ("0s", 0),
        ("15us", 15),
        ("250ms", 250_000),
        ("10s", 10_000_000),
        ("5m", 300_000_000),
    ] {
        assert_eq!(parse_span(text), Ok(us), "{text}");
    }
    for text in [
        "", "10", "s", "1 s", "1S", "1.0s", "+1s", "-1s", "1s2s", "٣s",
    ] {
        assert!(parse_span(text).is_err(), "{text}");
    }
}

#[test]
fn shipped_policy_files_are_valid() {
    for text in [
        include_str!("../../../src/bin/weir/dev/sample.toml"),
        include_str!("../../../../deploy/config/policy.toml"),
    ] {
        for target in parse(text).unwrap() {
            assert_eq!(target.violations(), [], "{}", target.name);
        }
    }
}

#[test]
fn a_target_is_defined_once() {
    let target = "[[target]]\nname = \"a/b\"\n";
    let error = parse(&[target, target].concat()).unwrap_err();
    assert_eq!(
        error,
        "line 3: target \"a/b\" is defined twice, first in line 1"
    );
    let spelt = ["\u{e9}", "e\u{301}"].map(|pool| target.replace("a/", pool));
    assert!(
        parse(&spelt.concat())
            .unwrap_err()
            .contains("defined twice")
    );
}

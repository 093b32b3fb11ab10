use crate::parse;

fn warnings(target: &str, limit: &str, second_dimension: &str) -> Vec<String> {
    let text = format!(
        "[[target]]\nname = \"a\"\n{target}\n\
         [[target.limit]]\ndimension = \"tokens\"\ncap = 1\nper = \"1s\"\n{limit}\n\
         [[target.limit]]\ndimension = \"{second_dimension}\"\ncap = 1\nper = \"1s\"\n{limit}\n\
         [[target.priority]]\nname = \"p\"\nweight = 1\n"
    );
    parse(&text).unwrap()[0].warnings()
}

#[test]
fn each_likely_mistake_draws_one_warning() {
    let ours = "enforced_by = \"us\"";
    for (target, limit, dimension, expected) in [
        (
            "send_spread = \"1s\"",
            ours,
            "requests",
            "send_spread has no effect",
        ),
        (
            "estimate = \"reserve\"\nestimate_sigmas_milli = 9",
            "",
            "requests",
            "estimate_sigmas_milli has no effect",
        ),
        (
            "headroom = \"on\"",
            "",
            "requests",
            "headroom = \"on\" has no effect",
        ),
        (
            "tenant_weights = { \"acme \" = 5 }",
            "",
            "requests",
            "tenant \"acme \" begins",
        ),
        ("", "", " requests", "dimension \" requests\" begins"),
        ("", "", "Token", "\"Token\" and \"tokens\" are different"),
    ] {
        let found = warnings(target, limit, dimension);
        assert!(
            found.len() == 1 && found[0].starts_with(expected),
            "{expected}: {found:?}"
        );
    }
}

#[test]
fn keys_that_take_effect_draw_none() {
    for (target, limit) in [
        ("", ""),
        ("send_spread = \"1s\"\nestimate_sigmas_milli = 9", ""),
        (
            "estimate = \"reserve\"\nheadroom = \"off\"",
            "enforced_by = \"us\"",
        ),
    ] {
        assert_eq!(warnings(target, limit, "input tokens"), [""; 0], "{target}");
    }
}

#[test]
fn a_providers_bucket_that_is_shallower_than_its_margin_draws_a_warning() {
    let (slow, bucket) = ("reply_window = \"2s\"", "kind = \"bucket\"");
    let ours = format!("{bucket}\nenforced_by = \"us\"");
    for (target, limit, expected) in [
        (slow, bucket, 2),
        ("", bucket, 0),
        (slow, "", 0),
        (slow, &ours, 0),
    ] {
        let warnings = warnings(target, limit, "requests");
        let shallow = warnings
            .iter()
            .filter(|it| it.contains("more than the burst of 1s"));
        assert_eq!(shallow.count(), expected, "{warnings:?}");
    }
}

//! What the keys of scoped limits, strict priorities and money are read as.

use crate::policy;
use std::collections::BTreeMap;
use weir_policy::parse;
use weir_proto::v1 as wire;

pub(crate) fn examples() -> [wire::Policy; 5] {
    let targets = parse(include_str!("examples.toml")).unwrap();
    let policies = targets.iter().map(|target| {
        assert_eq!(target.mistakes(), [], "{}", target.name);
        target.spelt_out().unwrap()
    });
    Vec::from_iter(policies).try_into().unwrap()
}

#[test]
fn the_examples_are_read_as_written() {
    let [api, anthropic, vllm, gemini, openai] = examples();
    let limit = &api.scoped_limits[0];
    assert_eq!(api.tiers["premium"].names, ["acme", "globex"]);
    assert_eq!(limit.caps, BTreeMap::from([("initech".into(), 200)]));
    assert_eq!(limit.tier_caps, BTreeMap::from([("premium".into(), 2000)]));
    assert_eq!((limit.each(), limit.queue_max), ("tenant", Some(0)));
    assert_eq!(limit.enforced_by(), wire::EnforcedBy::Us);

    let opus = &anthropic.scoped_limits[0];
    assert_eq!(opus.only["model"].names, ["opus-4", "opus-4.1"]);
    assert_eq!((opus.cap, anthropic.limits[0].cap), (400_000, 2_000_000));

    let (slots, first) = (&vllm.scoped_limits[0], &vllm.strict_priorities[0]);
    assert_eq!((slots.ttl_us, slots.per_us), (Some(30_000_000), None));
    assert_eq!(
        (vllm.strict_priorities.len(), first.starvation_limit),
        (1, Some(9))
    );
    assert_eq!(vllm.queue_max, Some(500));
    assert_eq!(vllm.when_full(), wire::WhenFull::ShedLowest);

    let daily = &gemini.scoped_limits[0];
    assert_eq!(daily.calendar(), wire::CalendarUnit::Day);
    assert_eq!(daily.zone(), "America/Los_Angeles");

    let small = &openai.prices["model"].values["small"].pico_usd;
    assert_eq!((small["input"], small["output"]), (75_000, 300_000));
    assert_eq!(openai.scoped_limits[0].cap, 500_000_000);
}

#[test]
fn only_their_own_keys_make_limits_scoped() {
    for (keys, is_scoped) in [
        ("kind = 'bucket'", false),
        ("enforce = true", false),
        ("caps = {}", false),
        ("enforce = false", true),
        ("kind = 'fixed'", true),
        ("queue_max = 0", true),
        ("each = 'user'", true),
        ("only = { priority = 'p' }", true),
    ] {
        let limit = format!("limit = [{{ dimension = 'd', cap = 1, per = '1m', {keys} }}]");
        let policy = policy(&limit);
        let counts = (policy.limits.len(), policy.scoped_limits.len());
        assert_eq!(counts, if is_scoped { (0, 1) } else { (1, 0) }, "{keys}");
    }
}

#[test]
fn every_way_to_write_a_budget_is_exact() {
    let budget = |cap: &str| policy(&format!("PRICES\nlimit = [{{ {cap}, per = '1h' }}]"));
    let expected = budget("dimension = 'micro_usd', cap = 1_049_990_000");
    for cap in [
        "cap = '$1049.99'",
        "cap = '$1,049.99'",
        "cap = '$1049.990000', dimension = 'micro_usd'",
        "cap_usd = 1049.99",
        "cap_usd = +1_049.99",
        "cap_usd = 1.04999e3",
        "cap_usd = '1049.99'",
    ] {
        assert_eq!(budget(cap), expected, "{cap}");
    }
    let caps = budget("each = 'tenant', cap_usd = 5, caps = { acme = '$0.07', gone = 0 }");
    let caps = &caps.scoped_limits[0].caps;
    assert_eq!((caps["acme"], caps["gone"]), (70_000, 0));
}

#[test]
fn prices_may_be_numbers() {
    // No 64-bit float is the last of these.
    let prices = "prices.model.'*' = { a = 0.075, b = 10, c = '$0.30', d = 900719925474.099301 }";
    let policy = policy(&format!("{prices}\nlimit = [{{ cap = '$1', per = '1h' }}]"));
    let read = policy.prices["model"].values["*"].pico_usd.values();
    assert_eq!(
        Vec::from_iter(read.copied()),
        [75_000, 10_000_000, 300_000, 900_719_925_474_099_301]
    );
}

#[test]
fn files_of_earlier_releases_keep_their_meaning() {
    let keyed = policy("limit = [{ dimension = 'micro_usd', cap = 500, per = '1d' }]");
    let listed =
        "['micro_usd', 'micro_usd', 500, '1d', 'sliding', 'provider', '1h', 'full', 'use']";
    let mut listed = policy(&format!("limit = [{listed}]"));
    assert_eq!(listed.limits[0].burst_us.take(), Some(3_600_000_000));
    assert_eq!((keyed.limits[0].cap, &keyed), (500, &listed));
}

//! What draws a warning among the keys of scopes and money, and what does not.

use crate::{file, target};

/// The keys of a target, those of its limit beside `per`, and a part of the one warning, if there is one.
#[rustfmt::skip]
const CASES: &[(&str, &str, Option<&str>)] = &[
    ("PRICES", "cap = '$5', each = 'tenant'", Some("can overshoot this budget; set estimate = \"reserve\" and reserve_max")),
    ("PRICES", "BUDGET", None),
    ("PRICES\nestimate = 'reserve'", "cap = '$5', each = 'tenant'", Some("add reserve_max = \"$0.25\"")),
    ("PRICES\nestimate = 'reserve'", "cap = '$5', each = 'tenant'", Some("if the cluster is still below feature level 5")),
    ("PRICES\nestimate = 'reserve'", "cap = '$5', each = 'tenant', reserve_max = '$5'", None),
    ("PRICES\nestimate = 'learned'", "cap = '$5', each = 'tenant'", None),
    ("PRICES", "cap = '$5', each = 'tenant', estimate = 'learned'", None),
    ("PRICES", "cap = '$5', enforce = false", None),
    ("PRICES\nestimate = 'learned'", "cap = '$5'", Some("this budget counts as the provider's")),
    ("PRICES\nestimate = 'learned'", "cap = '$5', enforced_by = 'us'", None),
    ("", "dimension = 'micro_usd', cap = 5", None),
    ("PRICES\nestimate = 'learned'", "dimension = 'micro_usd', cap = 500", Some("only $0.0005; for dollars, write cap = \"$500\"")),
    ("PRICES\nestimate = 'learned'", "dimension = 'micro_usd', cap = 50000, each = 'tenant', caps.a = 50", Some("for dollars, write caps.\"a\" = \"$50\"")),
    ("PRICES\nestimate = 'reserve'", "dimension = 'micro_usd', cap = 50000, each = 'tenant', reserve_max = 1", Some("write reserve_max = \"$1\"")),
    ("estimate = 'reserve'", "UNITS, estimate = 'learned'", Some("no limit uses it")),
    ("provider = 'openai'\nestimate = 'reserve'", "dimension = 'tokens', start_cap = 9", Some("no limit uses it")),
    ("provider = 'openai'\nestimate = 'reserve'", "dimension = 'tokens', cap = 9, each = 'tenant'", Some("the limits that follow the provider then count too")),
    ("provider = 'openai'\nestimate = 'reserve'", "dimension = 'tokens', cap = 9, each = 'tenant', reserve_max = 9", None),
    ("provider = 'openai'\nestimate = 'reserve'", "dimension = 'requests', cap = 9, each = 'tenant'", None),
    ("prices.model.m = { input = 3e-6, output = 1.5e-5 }", "UNITS", Some("if it is that of one, write \"3.00\"")),
    ("prices.model.m.requests = '0.04'\nprices.model.n.requests = '0.04'", "UNITS", Some("write \"40000.00\", and if that of a thousand, \"40.00\" (and likewise in 1 more)")),
    ("prices.model.m.extra.web_searches = 10", "UNITS", Some("if that of a thousand, \"10000.00\"")),
    ("prices.model.m = { input = '0.003', output = '0.015' }", "UNITS", Some("write \"3.00\" for the input and \"15.00\" for the output")),
    ("prices.model.m = { input = '0.00125', output = '0.01', cache_read = '0.000125' }", "UNITS", Some("if that of a thousand")),
    ("prices.model = { m = { input = '0.01', output = '0.03' }, n = { input = '0.005', output = '0.01' } }", "UNITS", None),
    ("prices.model.m.when = [{ service_tier = 'bacth+us', input = 1 }]", "UNITS", Some("service tier \"batch\"")),
    ("prices.model.m.when = [{ service_tier = 'us', input = 1 }, { service_tier = 'fast+us', input = 2 }]", "UNITS", None),
    ("prices.model.m = { input = 10, output = 1.25 }", "UNITS", Some("the input costs $10.00 and the output only $1.25")),
    ("prices.model.m = { input = 0.42, output = 0.28 }\nprices.model.n = { input = 15, output = 3 }", "UNITS", Some("exchange them (and likewise in 1 more)")),
    ("prices.model.m = { input = 1, output = 8, when = [{ service_tier = 'flex', input = 4, output = 0.5 }] }", "UNITS", Some("the input costs $4.00")),
    ("prices.model = { m = { input = 1, output = 0.9 }, n = { input = 1, output = 0 }, o = { input = 8, output = 2, extra.output_image = 30 } }", "UNITS", None),
    ("prices.model = { Whisper = { input = 6, output = 1 }, my-embed = { input = 6, output = 1 }, gpt-image = { input = 6, output = 1 } }", "UNITS", None),
    ("prices.model.m = { input = 1.25, output = 10, cache_read = 12.5 }", "UNITS", Some("cache_read costs $12.50, which is more than the input's $1.25")),
    ("prices.model.m = { input = 1.25, output = 10, extra.cache_read = 12.5 }", "UNITS", Some("cache_read costs $12.50")),
    ("prices.model.m = { input = 3, cache_read = 3, cache_write = 0.3 }", "UNITS", Some("a write to the cache costs $0.30")),
    ("prices.model.m = { input = 3, cache_read = 0.3, cache_write = 0 }", "UNITS", None),
    ("prices.model.m.extra.grounded_prompts = 35", "UNITS", Some("if that of a thousand, \"35000.00\"")),
    ("prices.model.m.extra = { image_tool_input_tokens = 5, image_tool_output_tokens = 40 }", "UNITS", None),
    ("prices.model.m.input = 1_250_000", "UNITS", Some("input costs $1.25 each")),
    ("prices.model.m = { input = 0.004, images = 250000, extra = { seconds = 11, web_searches = 10000, gpu = 9 } }", "UNITS", None),
    ("prices.model.m.extra.reasoning_tokens = 1", "UNITS", Some("responses count \"reasoning\"")),
    ("prices.model.m.extra.audio_input = 1", "UNITS", Some("responses count \"input_audio\"")),
    ("prices.model.m.extra.cached_tokens = 1", "UNITS", Some("responses count \"cache_read\"")),
    ("prices.model.m.extra.web_search = 1000", "UNITS", Some("responses count \"web_searches\"")),
    ("prices.model.m = { input = 1, estimated = 1 }", "UNITS", Some("estimated has an amount")),
    ("prices.model.m.when = [{ service_tier = 'flex', above_tokens = 9, input = 1 }]", "UNITS", Some("\"above_tokens\", which nothing else names")),
    ("prices.model.m.when = [{ service_tier = 'priorty', input = 1 }]", "UNITS", Some("service tier \"priority\"")),
    ("prices.model.m.when = [{ above_input_tokens = 200, input = 1 }]", "UNITS", Some("write 200_000")),
    ("prices.model.m.when = [{ from = 2028-01-01, input = 1 }, { from = 2027-01-01, input = 2 }]", "UNITS", Some("from = \"2028-01-01\" has no effect")),
    ("prices.model.m.when = [{ from = 2027-01-01, input = 1 }, { from = 2028-01-01, input = 2 }, { service_tier = 'Batches', input = 2 }]", "UNITS", None),
    ("prices.model.'gpt-*-mini'.input = 1", "UNITS", Some("has a * before its end")),
    ("", "UNITS, only.model = '*-mini'", Some("has a * before its end")),
    ("", "UNITS, each = 'tenant', caps.'trial-*' = 2", Some("* is no pattern here")),
    ("tenant_weights.'*' = 2", "UNITS", Some("default_tenant_weight")),
    ("provider = 'any'", "dimension = 'tokens', only.model = 'gpt-*'", Some("must list each model")),
    ("PRICES", "UNITS, only.model = ['lar*', 'large-20250929']", None),
    ("prices.model.'gpt-*'.input = 1", "UNITS, only.model = ['gpt-5', 'gpt-5*', 'g*']", None),
    ("PRICES\nprices.model.bot = 'large'", "UNITS, only.model = 'bot'", None),
    ("prices.model.'*'.input = 1", "UNITS, only.model = 'huge'", None),
    ("PRICES", "dimension = 'USD', cap = 500", Some("prices are not charged in \"USD\"")),
    ("PRICES", "UNITS, only.model = ['large', 'huge']", Some("model \"huge\" has no price")),
    ("PRICES\nprices.model.'*'.input = 1", "UNITS, only.model = 'huge'", Some("matches no priced name")),
    ("PRICES", "UNITS, only.models = 'large'", Some("\"model\" and \"models\" are different labels")),
    ("PRICES", "dimension = 'inputs', cap = 1", Some("\"input\" and \"inputs\" are different dimensions")),
    ("", "UNITS, each = 'user', initial_use = 'full'", Some("initial_use has no effect")),
    ("", "UNITS, kind = 'fixed', initial_use = 'empty'", Some("initial_use has no effect")),
    ("", "UNITS, only.model = 'm', initial_use = 'empty'", None),
    ("", "UNITS, enforce = false, queue_max = 0", Some("queue_max has no effect")),
    ("", "UNITS, each = 'Tenants'", Some("for tenants, write each = \"tenant\"")),
    ("", "UNITS, each = 'tennant'", Some("for tenants, write each = \"tenant\"")),
    ("", "UNITS, only.model = 'm '", Some("value \"m \" begins or ends with a space")),
    ("tiers.gold = []", "UNITS, each = 'tenant'", Some("tier \"gold\" has no effect")),
    ("tiers.gold = []", "UNITS, each = 'tenant', caps.'tier:gold' = 2", None),
    ("tiers.gold = []", "UNITS, each = 'tenant', caps = { gold = 2, 'tier:gold' = 2 }", Some("for the tier, write \"tier:gold\"")),
    ("send_spread = '1s'", "UNITS, each = 'tenant'", Some("send_spread has no effect")),
    ("send_spread = '1s'", "UNITS, kind = 'fixed'", None),
    ("queue_max = 1\nwhen_full = 'shed_lowest'", "UNITS", Some("sheds nothing")),
    ("priority = [{ name = 'p', strict = true }]", "UNITS", Some("strict has no effect")),
    ("priority = [{ name = 'p', strict = true }, { name = 'q', strict = true, starvation_limit = 1 }]", "UNITS", Some("starvation_limit has no effect")),
];

const BUDGET: &str = "cap = '$5', each = 'tenant', estimate = 'reserve', reserve_max = '$0.25'";

fn warnings(keys: &str, limit: &str) -> Vec<String> {
    let limit = limit.replace("UNITS", "dimension = 'd', cap = 1");
    let limit = limit.replace("BUDGET", BUDGET);
    target(&file(&format!(
        "{keys}\nlimit = [{{ per = '60s', {limit} }}]"
    )))
    .warnings()
}

#[test]
fn each_slip_draws_one_warning() {
    for (keys, limit, expected) in CASES {
        let found = warnings(keys, limit);
        let is_right = found.len() == usize::from(expected.is_some())
            && expected.is_none_or(|part| found[0].contains(part));
        assert!(is_right, "{keys} {limit}: {found:?}");
    }
}

#[test]
fn a_period_that_is_not_what_it_seems_draws_a_warning() {
    for (keys, expected) in [
        ("kind = 'fixed', per = '30d'", Some("write per = \"month\"")),
        (
            "kind = 'fixed', per = '720h'",
            Some("write per = \"month\""),
        ),
        ("kind = 'fixed', per = '7d'", Some("write per = \"week\"")),
        ("per = '1m'", Some("is in minutes")),
        ("kind = 'fixed', per = 'week'", None),
        ("per = '30d'", None),
        ("per = '60s'", None),
        ("kind = 'fixed', per = 'month'", None),
    ] {
        let read = target(&file(&format!("PRICES\nlimit = [{{ {BUDGET}, {keys} }}]")));
        let found = read.warnings();
        assert_eq!(
            found.len(),
            usize::from(expected.is_some()),
            "{keys}: {found:?}"
        );
        assert!(
            expected.is_none_or(|part| found[0].contains(part)),
            "{found:?}"
        );
        let exported = weir_policy::write("a", &read.spelt_out().unwrap());
        assert!(
            target(&exported)
                .warnings()
                .iter()
                .all(|it| !it.contains("minutes"))
        );
    }
}

/// The keys of a fixed window, and a part of its one warning, if there is one.
#[rustfmt::skip]
const WINDOWS: &[(&str, Option<&str>)] = &[
    ("BUDGET, per = 'never', queue_max = 0, refuse_with = 402, notify_below = '$5'", None),
    ("BUDGET, per = 'never'", Some("wait for a top-up, which may never come; add queue_max = 0")),
    ("BUDGET, per = 'never', refuse_with = 402", Some("wait for a top-up")),
    ("BUDGET, per = 'never', queue_max = 9", None),
    ("BUDGET, per = 'never', enforce = false", None),
    ("BUDGET, per = 'month', refuse_with = 402", Some("concerns only rejected calls")),
    ("BUDGET, per = 'month', refuse_with = 402, enforce = false", Some("refuse_with has no effect")),
    ("BUDGET, per = 'month', notify_at = [1]", Some("write [100]")),
    ("BUDGET, per = 'never', queue_max = 0, notify_below = '$0.000005'", Some("write notify_below = \"$5\"")),
    ("cap = '$5', estimate = 'learned', per = 'never', queue_max = 0", Some("all tenants share this credit")),
    ("cap = '$5', estimate = 'learned', per = 'never', queue_max = 0, enforced_by = 'us'", None),
];

#[test]
fn a_slip_about_credit_or_refusals_draws_one_warning() {
    for (keys, expected) in WINDOWS {
        let keys = keys.replace("BUDGET", BUDGET);
        let text = file(&format!("PRICES\nlimit = [{{ kind = 'fixed', {keys} }}]"));
        let found = target(&text).warnings();
        let is_right = found.len() == usize::from(expected.is_some())
            && expected.is_none_or(|part| found[0].contains(part));
        assert!(is_right, "{keys}: {found:?}");
    }
}

#[test]
fn a_point_that_may_separate_thousands_draws_a_warning() {
    for (cap, is_doubtful) in [
        ("$1.000", true),
        ("12.500 USD", true),
        ("$0.250", false),
        ("$1.005", false),
        ("$1.50", false),
    ] {
        let limit = format!("name = 'b', each = 'tenant', cap = '{cap}', per = '1h'");
        let found = target(&file(&format!("PRICES\nlimit = [{{ {limit} }}]"))).warnings();
        let has_warning = found.iter().any(|it| it.contains("separates thousands"));
        assert_eq!(has_warning, is_doubtful, "{cap}: {found:?}");
    }
}

#[test]
fn a_repeated_slip_does_not_fill_the_screen() {
    let tenants = String::from_iter((0..500).map(|i| format!("'t{i} ',")));
    let limit = "UNITS, each = 'tenant', caps.'tier:gold' = 2";
    let found = warnings(&format!("tiers.gold = [{tenants}]"), limit);
    assert_eq!(found[20..], ["480 more warnings are not shown"]);
}

#[test]
fn a_reserve_max_that_a_hard_budget_overrules_draws_a_warning() {
    let shared = "cap = '$5', enforced_by = 'us', estimate = 'reserve', reserve_max = '$0.25'";
    let found = warnings("PRICES\nbudget = '$20/month'", shared);
    let is_right = |it: &String| it.contains("its reserve_max has no effect");
    assert!(found.len() == 1 && is_right(&found[0]), "{found:?}");
}

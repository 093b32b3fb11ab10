use super::*;

fn limit(name: &str, per_s: u64, kind: wire::LimitKind) -> wire::Limit {
    wire::Limit {
        name: name.to_owned(),
        dimension: "tokens".to_owned(),
        cap: 100,
        per_us: per_s * 1_000_000,
        kind: kind.into(),
        initial_use: wire::InitialUse::Full.into(),
        ..wire::Limit::default()
    }
}

fn policy(limits: &[&wire::Limit]) -> wire::Policy {
    wire::Policy {
        limits: limits.iter().copied().cloned().collect(),
        ..wire::Policy::default()
    }
}

#[test]
fn limits_that_count_one_more_cap_are_found() {
    let sliding = |per_s| policy(&[&limit("limit", per_s, wire::LimitKind::Sliding)]);
    let found =
        [60, 61, 120, 121].map(|per_s| lengthened(Some(&sliding(60)), &sliding(per_s)).count());
    assert_eq!(found, [0, 1, 1, 0]);
}

#[test]
fn limits_that_start_as_used_up_are_found() {
    let sliding = |per_s| limit("limit", per_s, wire::LimitKind::Sliding);
    let bucket = limit("limit", 60, wire::LimitKind::Bucket);
    for (old, new, warns) in [
        (&sliding(60), &sliding(120), false),
        (&sliding(60), &sliding(121), true),
        (&sliding(60), &bucket, false),
        (&bucket, &bucket, false),
        (&bucket, &sliding(60), true),
    ] {
        let (old, new) = (policy(&[old]), policy(&[new]));
        assert_eq!(
            starting_full(Some(&old), &new).count(),
            usize::from(warns),
            "{old:?} {new:?}"
        );
        assert_eq!(
            starting_full(None, &new).count(),
            0,
            "a new target starts empty"
        );
    }
}

#[test]
fn scoped_limits_count_for_the_warnings() {
    let with = |keys: &str| {
        let limit = format!("limit = [{{ dimension = 'd', cap = 1, per = '1m', {keys} }}]");
        let text = format!("[[target]]\nname = 't'\npriority = [['p', 1]]\n{limit}");
        weir_policy::parse(&text).unwrap()[0].spelt_out().unwrap()
    };
    let plain = with("");
    for (keys, warnings) in [
        ("only.model = 'm'", 1),
        ("only.model = 'm', initial_use = 'empty'", 0),
        ("each = 'tenant'", 0),
        ("kind = 'fixed'", 0),
    ] {
        let new = with(keys);
        assert_eq!(shared_starting_full(Some(&plain), &new).count(), warnings);
        assert_eq!(shared_starting_full(Some(&new), &new).count(), 0);
        assert!(no_longer_limited(Some(&plain), &new).is_empty());
    }
}

#[test]
fn a_provider_takes_the_place_of_typed_limits() {
    let with = |keys: &str| {
        let text = format!("[[target]]\nname = 't'\npriority = [['p', 1]]\n{keys}");
        weir_policy::parse(&text).unwrap()[0].spelt_out().unwrap()
    };
    let typed = "limit = [{ dimension = 'tokens', cap = 1, per = '1m' }]";
    let images = "provider = 'any'\nlimit = [{ dimension = 'images', per = '1m' }]";
    let any = "provider = 'any'";
    for (old, new, part) in [
        (typed, any, "it begins to follow"),
        (any, "provider = 'groq'", "its provider changes"),
        (images, any, "no limit counts \"images\""),
    ] {
        let [warning] = of_change(Some(&with(old)), &with(new)).try_into().unwrap();
        assert!(warning.starts_with(part), "{warning}");
    }
    let back = of_change(Some(&with(any)), &with(typed));
    assert!(back.last().unwrap().starts_with("it no longer follows"));
    assert_eq!(of_change(None, &with(any)), [""; 0]);
}

#[test]
fn an_upstream_that_leaves_may_have_been_renamed() {
    let with = |names: &[&str]| wire::Policy {
        upstreams: Vec::from_iter(names.iter().map(|name| wire::Upstream {
            name: (*name).into(),
            ..wire::Upstream::default()
        })),
        ..wire::Policy::default()
    };
    let said = |new: &[&str]| of_change(Some(&with(&["a", "b"])), &with(new)).concat();
    assert_eq!(said(&["b", "a", "c"]), "");
    let (removed, renamed) = (said(&["a"]), said(&["a", "c"]));
    assert!(
        removed.contains("upstream \"b\"") && !removed.contains("new name"),
        "{removed}"
    );
    assert!(renamed.contains("if \"c\" is only a new name"), "{renamed}");
}

#[test]
fn names_that_terms_may_refer_to_are_missed() {
    let named = |name: &str| {
        let limit =
            format!("{{ name = '{name}', each = 'tenant', dimension = 'd', cap = 1, per = '1m' }}");
        let text = format!(
            "[[target]]\nname = 't'\npriority = [['p', 1]]\ntiers.{name} = []\nlimit = [{limit}]"
        );
        weir_policy::parse(&text).unwrap()[0].spelt_out().unwrap()
    };
    let both = vec![("limit", "old"), ("tier", "old")];
    for (tenants_with_terms, new, missed) in
        [(1, "new", both), (1, "old", vec![]), (0, "new", vec![])]
    {
        let old = wire::Target {
            policy: Some(named("old")),
            accounts: Some(wire::Accounts {
                tenants_with_terms,
                ..wire::Accounts::default()
            }),
            ..wire::Target::default()
        };
        assert_eq!(
            Vec::from_iter(no_longer_for_terms(&old, &named(new))),
            missed
        );
    }
}

#[test]
fn a_home_that_is_not_followed_is_explained() {
    let member = |region: &str, edge| wire::Member {
        region: region.into(),
        edge,
        ..wire::Member::default()
    };
    let warning = |place, home: Option<(&str, wire::HomeSource)>| {
        let home = home.map(|(pool, source)| wire::ShardHome {
            place: "us".into(),
            pool: pool.into(),
            source: source.into(),
        });
        let membership = wire::Membership {
            members: vec![member("us", false), member("eu", false), member("ap", true)],
            shards: vec![wire::GroupPlacement {
                home,
                ..wire::GroupPlacement::default()
            }],
            ..wire::Membership::default()
        };
        of_home(&membership, "a/x", place).unwrap_or_default()
    };
    use wire::HomeSource::{Demand, Operator, Policy};
    assert!(warning("ap", None).ends_with("nodes with replicas are in \"eu\", \"us\""));
    assert!(warning("eu", Some(("b", Operator))).contains("`weir ctl placement home b --clear`"));
    assert!(
        warning("eu", Some(("b", Policy))).contains("competes with home = \"us\" of pool \"b\"")
    );
    for (place, home) in [
        ("eu", None),
        ("us", Some(("b", Operator))),
        ("eu", Some(("a", Policy))),
        ("eu", Some(("", Demand))),
    ] {
        assert_eq!(warning(place, home), "", "{place} {home:?}");
    }
}

#[test]
fn notices_of_tenants_draw_a_warning_while_accounts_lack_names() {
    let warning = |unnamed: u64, each: Option<&str>, notify_at: &[u32]| {
        let old = wire::Target {
            accounts: Some(wire::Accounts {
                unnamed,
                ..wire::Accounts::default()
            }),
            ..wire::Target::default()
        };
        let new = wire::Policy {
            scoped_limits: vec![wire::ScopedLimit {
                each: each.map(str::to_owned),
                notify_at: notify_at.to_vec(),
                ..wire::ScopedLimit::default()
            }],
            ..wire::Policy::default()
        };
        of_unnamed(&old, &new)
    };
    let said = warning(7, Some("tenant"), &[80]).unwrap();
    assert!(said.contains("7 accounts from before"), "{said}");
    assert_eq!(warning(0, Some("tenant"), &[80]), None);
    assert_eq!(warning(7, None, &[80]), None);
    assert_eq!(warning(7, Some("tenant"), &[]), None);
}

#[test]
fn another_cap_of_credit_draws_a_warning_about_existing_tenants() {
    let policy = |calendar: wire::CalendarUnit, cap: u64, of_tier: u64| wire::Policy {
        scoped_limits: vec![wire::ScopedLimit {
            name: "credit".to_owned(),
            dimension: DimensionName::MICRO_USD.to_owned(),
            each: Some("tenant".to_owned()),
            calendar: calendar.into(),
            cap: cap * 1_000_000,
            tier_caps: [("pro".to_owned(), of_tier * 1_000_000)].into(),
            ..wire::ScopedLimit::default()
        }],
        ..wire::Policy::default()
    };
    let credit = |cap, of_tier| policy(wire::CalendarUnit::Never, cap, of_tier);
    for (new, part) in [
        (credit(7, 9), "rises from $5.00 to $7.00, so each existing"),
        (credit(0, 9), "loses up to $5.00, unless it was charged"),
        (
            credit(5, 8),
            "in the tier \"pro\" falls from $9.00 to $8.00",
        ),
    ] {
        let said = of_change(Some(&credit(5, 9)), &new);
        assert!(matches!(&said[..], [it] if it.contains(part)), "{said:?}");
    }
    assert!(of_change(Some(&credit(5, 9)), &credit(5, 9)).is_empty());
    let monthly = |cap| policy(wire::CalendarUnit::Month, cap, 9);
    assert!(of_change(Some(&monthly(5)), &monthly(7)).is_empty());
}

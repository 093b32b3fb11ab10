//! Keys in the policy as a value: what they open, who may make which, and how many fit.

use super::*;
use crate::access::need::{ANY_ROLE_OR_CALLER, CLIENT};
use crate::access::tests::{NOW, add, bearer, edit, revoke, sample, set, verifier_of};
use crate::access::{Isolation, Method};
use crate::limits::{KEYS_BYTES_MAX, PRINCIPAL_TOKENS_MAX};
use std::sync::Arc;
use weir_proto::v1::Role;

/// `fields` are a name, and then pairs such as `models=a,b`, separated by spaces.
fn request(fields: &str) -> wire::CreateKeyRequest {
    let value = |key: &str| fields.split(' ').find_map(|it| it.strip_prefix(key));
    let list = |key: &str| {
        let names = value(key).into_iter().flat_map(|it| it.split(','));
        Vec::from_iter(names.map(str::to_owned))
    };
    wire::CreateKeyRequest {
        name: fields.split(' ').next().unwrap().into(),
        tenant: value("tenant=").map(str::to_owned),
        tenants: list("tenants="),
        targets: list("targets="),
        models: list("models="),
        priorities: list("priorities="),
        expires: value("expires=").map(str::to_owned),
        ..wire::CreateKeyRequest::default()
    }
}

fn make(
    policy: &Policy,
    by: &str,
    fields: &str,
    secret: &str,
    now: u64,
) -> Result<Policy, WireError> {
    let made = policy.with_key(&request(fields), TokenHash::of(secret), &bearer(by), now);
    made.map(|it| it.0)
}

/// The names of the keys that a token's principal sees.
fn names(policy: &Policy, by: &str) -> Vec<String> {
    let by = policy.verify_at(&bearer(by), TENANT_ADMIN, NOW).unwrap();
    let keys = policy.keys(&by, &wire::ListKeysRequest::default(), NOW);
    keys.into_iter().map(|it| it.name).collect()
}

#[test]
fn a_key_opens_nothing_but_whoami_until_it_expires() {
    let policy = make(&sample(), "root", "shop expires=1h", "key", NOW).unwrap();
    assert!(stored::decode(&stored::encode(&policy)) == policy);
    for enabled in [true, false] {
        let policy = Policy {
            enabled,
            ..policy.clone()
        };
        let key = Credential::new(Some("key"), Presented::Anonymous);
        let verifier = verifier_of(policy.clone());
        for (name, method) in Method::ALL {
            assert!(!verifier.exempts(&key, method.need()), "{name}");
            let verdict = verifier.verify(key.clone(), method.need());
            assert_eq!(verdict.is_ok(), *method == Method::WhoAmI, "{name}");
        }
        assert!(verifier.verify(key.clone(), CLIENT).is_err());
        let at = |later: u64| policy.verify_at(&key, ANY_ROLE_OR_CALLER, NOW + later);
        assert!(at(3_599).is_ok());
        assert!(at(3_600).unwrap_err().message.contains("expired at"));
    }
}

#[test]
fn a_caller_has_its_own_tenant_and_costs_no_isolation() {
    let changes = [
        set("acme", &[], "trusted=true"),
        set("shop", &[Role::Caller], ""),
        add("shop", "key"),
    ];
    let policy = edit(sample(), changes).unwrap();
    let root = policy
        .verify_at(&bearer("root"), TENANT_ADMIN, NOW)
        .unwrap();
    let keys = policy.keys(&root, &wire::ListKeysRequest::default(), NOW);
    assert_eq!(
        (keys[0].tenant.as_str(), keys[0].tenants.len()),
        ("shop", 0)
    );
    let verifier = verifier_of(Policy::default()).successor(policy.clone(), true);
    assert!(!Isolation(verifier.into()).confines_any());
    let revoked = edit(policy, [revoke("key")]).unwrap();
    assert_eq!(revoked.principals.len(), sample().principals.len());
}

#[test]
fn a_second_key_rotates_and_changes_no_rights() {
    let fields = "shop tenant=a models=x,y* priorities=low,high targets=t expires=30d";
    let first = make(&sample(), "root", fields, "1", NOW).unwrap();
    assert!(make(&first, "root", fields, "1", NOW + 9).unwrap() == first);
    let shop = Principal::new("shop").unwrap();
    for same in ["shop tenant=a", "shop models=y*,x tenant=a"] {
        let second = make(&first, "root", same, "2", NOW).unwrap();
        assert_eq!(
            second.principals[&shop].rights,
            first.principals[&shop].rights
        );
        assert_eq!(names(&second, "root"), ["shop", "shop"]);
    }
    for (fields, expected) in [
        ("shop", "tenant must be given"),
        ("shop tenant=b", "tenant must agree"),
        ("shop tenants=a", "tenants must agree"),
        ("shop models=x", "models must agree"),
        ("shop models=*", "models must agree"),
        ("shop targets=*", "targets must agree"),
        ("shop priorities=high,low", "priorities must agree"),
        ("fleet", "name belongs to"),
        ("anonymous", "name must not be"),
        ("new tenant=", "tenant must not be empty"),
        ("new tenant=eu-*", "tenant must be one whole"),
        ("new tenant=a tenants=b", "tenant cannot"),
        ("new expires=30", "expires must be"),
    ] {
        let error = make(&first, "root", fields, "2", NOW).err().expect(fields);
        assert!(error.message.starts_with(expected), "{fields}: {error}");
    }
    // Expired keys make way, however often a name is rotated.
    let rotate = |policy: Policy, turn: usize| {
        let (secret, now) = (format!("turn {turn}"), NOW + turn as u64);
        make(&policy, "root", "shop tenant=a expires=1s", &secret, now)
    };
    assert!(
        (0..2 * PRINCIPAL_TOKENS_MAX)
            .try_fold(first, rotate)
            .is_ok()
    );
}

#[test]
fn a_tenant_admin_manages_only_the_keys_within_its_reach() {
    let changes = [
        set(
            "support",
            &[Role::TenantAdmin],
            "tenants=eu-* targets=llm/*",
        ),
        add("support", "support"),
    ];
    let policy = edit(sample(), changes).unwrap();
    let policy = make(&policy, "root", "wide tenant=eu-1", "wide", NOW).unwrap();
    for (fields, is_allowed) in [
        ("eu-1", true),
        ("shop tenant=eu-1 targets=llm/a*", true),
        ("eu-app tenants=eu-a*,eu-b", true),
        ("us-1", false),
        ("eu-1 tenant=us-1", false),
        ("eu-1 tenants=eu*", false),
        ("eu-1 targets=l*", false),
        ("us-1 tenants=eu-*", false),
        ("wide", false),
    ] {
        match make(&policy, "support", fields, "key", NOW) {
            Ok(next) => assert!(is_allowed && names(&next, "support").len() == 1, "{fields}"),
            Err(error) => assert!(!is_allowed, "{fields}: {error}"),
        }
    }
    assert!(make(&policy, "acme", "acme2 tenant=acme", "key", NOW).is_err());
    let [wide, fleet] = ["wide", "fleet"].map(|it| TokenHash::of(it).id());
    for (by, id, name, is_allowed) in [
        ("support", wide.as_str(), "", false),
        ("support", "", "wide", false),
        ("root", fleet.as_str(), "", false),
        ("root", "", "", false),
        ("root", wide.as_str(), "", true),
        ("root", "", "wide", true),
    ] {
        let (id, name) = (id.to_owned(), name.to_owned());
        let request = wire::RevokeKeyRequest { id, name };
        let revoked = policy.without_keys(&request, &bearer(by), NOW);
        assert_eq!(revoked.is_ok(), is_allowed, "{by} {request:?}");
    }
}

#[test]
fn a_key_has_no_priority_that_its_author_lacks() {
    let changes = [
        set("support", &[Role::TenantAdmin], "priorities=batch,normal"),
        add("support", "support"),
    ];
    let policy = edit(sample(), changes).unwrap();
    let policy = make(&policy, "root", "wide", "wide", NOW).unwrap();
    let shop = Principal::new("shop").unwrap();
    for (fields, expected) in [
        ("shop", Some("batch,normal")),
        ("shop priorities=normal", Some("normal")),
        ("shop priorities=normal,urgent", None),
        ("shop priorities=*", None),
        ("wide", None),
    ] {
        let made = make(&policy, "support", fields, "key", NOW).ok();
        let given = made.map(|it| it.principals[&shop].rights.priorities.join(","));
        assert_eq!(given.as_deref(), expected, "{fields}");
    }
    assert_eq!(names(&policy, "support"), ["wide"]);
}

#[test]
fn thousands_of_keys_fit_and_expired_ones_make_room() {
    let fields = "customer-0000 models=gpt-5,gpt-5-mini priorities=normal expires=1d";
    let one = make(&sample(), "root", fields, "0", NOW).unwrap();
    let record = one.principals[&Principal::new("customer-0000").unwrap()].clone();
    let bytes = stored::encode(&one).len() - stored::encode(&sample()).len();
    let room = (KEYS_BYTES_MAX - stored::encode(&one).len()) / bytes;
    assert!(room > 4_000, "{room}");
    let mut full = one.clone();
    for number in 1..=room {
        let mut record = PrincipalRecord::clone(&record);
        record.tokens[0].hash = TokenHash::of(number.to_string());
        let name = Principal::new(&format!("customer-{number:04}")).unwrap();
        full.principals.insert(name, Arc::new(record));
    }
    let another = fields.replace("0000", "9999");
    let error = make(&full, "root", &another, "new", NOW).err().unwrap();
    assert!(error.reason == Reason::Full && error.message.contains("x-weir-tenant"));
    assert!(edit(full.clone(), [add("root", "second")]).is_ok());

    let expired = NOW + 86_400;
    let kept = |policy: &Policy, now| {
        names(&make(policy, "root", &another, "new", now).unwrap(), "root").len()
    };
    assert_eq!((kept(&full, expired), kept(&one, expired)), (1, 2));
    let due = expired + 30 * 86_400;
    assert_eq!((kept(&one, due - 1), kept(&one, due)), (2, 1));
}

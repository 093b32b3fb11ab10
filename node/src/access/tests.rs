//! The policy as a value: who gets in, which changes are refused, and its bytes.

use super::need::{CLIENT, Need};
use super::*;
use crate::limits::{ACCESS_BYTES_MAX, ACCESS_NAMES_MAX, PRINCIPAL_TOKENS_MAX};
use proptest::prelude::*;
use weir_admission::{LedgerRow, TenantName};
use weir_net::tls::Presented;
use weir_proto::call::Ask;
use weir_proto::error::Reason;
use weir_proto::v1::change_access_request::Change;
use weir_proto::v1::set_principal::Tenancy;
use weir_proto::v1::{self as wire, Role};
use weir_raft::NodeId;

/// The bytes of [`sample`]. They never change.
const FROZEN_V1: &[u8] = include_bytes!("../../tests/fixtures/access_v1.bin");
/// The bytes of a policy with all that format 2 adds. They never change either.
const FROZEN_V2: &[u8] = include_bytes!("../../tests/fixtures/access_v2.bin");

/// The time of all changes and verdicts.
pub(super) const NOW: u64 = 1_800_000_000;

pub(super) fn verifier_of(policy: Policy) -> Verifier {
    Verifier::new(policy, Arc::new(|| Duration::from_secs(NOW)))
}

fn credential(token: Option<&str>, connection: Presented) -> Credential {
    Credential {
        address: None,
        token: token.map(TokenHash::of),
        connection,
        at: Some(NodeId(1)),
    }
}

pub(super) fn bearer(token: &str) -> Credential {
    credential(Some(token), Presented::Plain)
}

fn list(names: &str) -> wire::NameList {
    let names = names.split(',').map(str::to_owned).collect();
    wire::NameList { names }
}

/// `keys` are pairs such as `targets=a,b`, separated by spaces.
pub(super) fn set(name: &str, roles: &[Role], keys: &str) -> Change {
    let value = |key| keys.split(' ').find_map(|pair| pair.strip_prefix(key));
    let bound = value("bound=").map(|tenant| Tenancy::BoundTenant(tenant.into()));
    Change::SetPrincipal(wire::SetPrincipal {
        name: name.into(),
        roles: roles.iter().map(|role| i32::from(*role)).collect(),
        targets: value("targets=").map(list),
        tenancy: bound.or(value("tenants=").map(list).map(Tenancy::Tenants)),
        certificates: value("certificates=").map(list),
        trusted: value("trusted=").map(|it| it == "true"),
        priorities: value("priorities=").map(list),
        models: value("models=").map(list),
    })
}

pub(super) fn add(principal: &str, token: &str) -> Change {
    Change::AddToken(wire::AddToken {
        principal: principal.into(),
        sha256: TokenHash::of(token).as_bytes().to_vec().into(),
        ..wire::AddToken::default()
    })
}

pub(super) fn revoke(token: &str) -> Change {
    Change::RevokeToken(TokenHash::of(token).id())
}

/// Makes changes with the token `root`.
pub(super) fn edit(
    policy: Policy,
    changes: impl IntoIterator<Item = Change>,
) -> Result<Policy, WireError> {
    changes.into_iter().try_fold(policy, |policy, change| {
        Ok(policy.edited(&change, &bearer("root"), NOW)?.0)
    })
}

/// The token of each principal is its name.
pub(super) fn sample() -> Policy {
    let mut changes = vec![
        set("root", &[Role::ClusterAdmin], ""),
        set("ci", &[Role::PolicyAdmin], "targets=openai/*"),
        set("acme", &[Role::Observer], "bound=acme"),
        set(
            "fleet",
            &[Role::Client],
            "targets=openai/*,caf\u{e9},re* tenants=a,eu-* certificates=worker",
        ),
    ];
    changes.extend(["root", "ci", "acme", "fleet"].map(|name| add(name, name)));
    changes.push(Change::Enabled(true));
    Policy {
        node_token: "nodes".into(),
        ..edit(Policy::default(), changes).unwrap()
    }
}

/// For one method of each kind: `+` if it may be called, `?` for an unknown credential, `-` for a missing role.
fn verdicts(policy: Policy, credential: &Credential) -> String {
    let methods = [
        "ClusterService/Routes",
        "AdmissionService/Admit",
        "TargetsService/GetTarget",
        "ClusterService/Status",
        "TargetsService/ListTargets",
        "TargetsService/PutTarget",
        "ClusterService/Drain",
        "AccessService/ChangeAccess",
        "ClusterService/Unlisted",
    ];
    let verifier = verifier_of(policy);
    String::from_iter(methods.map(|method| {
        let need = Need::of(&format!("/weir.v1.{method}"));
        match verifier.verify(credential.clone(), need) {
            _ if verifier.exempts(credential, need) => '+',
            Ok(_) => '+',
            Err(error) if error.reason == Reason::Unauthenticated => '?',
            Err(_) => '-',
        }
    }))
}

#[test]
fn each_credential_reaches_the_methods_of_its_role() {
    use Presented::{Anonymous, Client, Node, Plain};
    const ALL: &str = "+++++++++";
    const ROUTES: &str = "+????????";
    const NONE: &str = "?????????";
    for (token, connection, on, off) in [
        (Some("root"), Plain, "+-++++++-", ALL),
        (Some("ci"), Plain, "+-++++---", ALL),
        (Some("acme"), Client("worker".into()), "+-+++----", ALL),
        (Some("fleet"), Anonymous, "+++------", ALL),
        (None, Client("worker".into()), "+++------", ALL),
        (Some("wrong"), Client("worker".into()), NONE, ALL),
        (None, Client("root".into()), NONE, ALL),
        (None, Plain, ROUTES, ALL),
        (Some(""), Plain, ROUTES, ALL),
        (None, Anonymous, NONE, NONE),
        (Some("nodes"), Anonymous, NONE, NONE),
        (Some("nodes"), Plain, "+??+?????", ALL),
        (None, Node(NodeId(2)), "+??+?????", ALL),
        (None, Node(NodeId(1)), "+??+??+??", ALL),
    ] {
        let given = credential(token, connection);
        let both = [true, false].map(|enabled| {
            verdicts(
                Policy {
                    enabled,
                    ..sample()
                },
                &given,
            )
        });
        assert_eq!(both, [on, off], "{token:?} on {:?}", given.connection);
    }
}

#[test]
fn names_match_whole_or_by_prefix_in_any_spelling() {
    let caller = verifier_of(sample())
        .verify(bearer("fleet"), CLIENT)
        .unwrap();
    for (target, tenant, allowed) in [
        ("openai/gpt", "a", true),
        ("openai", "a", false),
        ("x/openai/gpt", "a", false),
        ("cafe\u{301}", "eu-1", true),
        ("caf\u{e9}s", "a", false),
        ("re\u{301}sume", "a", false),
        ("resume", "ab", false),
        ("resume", "*", false),
        ("resume", "", false),
        (&"\u{e9}".repeat(10_000), "a", false),
    ] {
        let mut ask = Ask::default();
        (ask.target, ask.tenant) = (target.into(), tenant.into());
        let refusal = caller.confine(&mut ask).err();
        assert_eq!(refusal.is_none(), allowed, "{target} {tenant}");
        assert!(refusal.is_none_or(|error| error.message.len() < 200));
    }
}

#[test]
fn a_tenant_admin_changes_tenants_and_no_policy() {
    let changes = [
        set("support", &[Role::TenantAdmin], "tenants=eu-*"),
        add("support", "support"),
    ];
    let verifier = verifier_of(edit(sample(), changes).unwrap());
    for (method, is_allowed) in [
        (Method::ListTargets, true),
        (Method::UpdateTenant, true),
        (Method::AdjustTenant, true),
        (Method::DeleteTenant, true),
        (Method::TakeLedger, true),
        (Method::PutTarget, false),
        (Method::ResumeTarget, false),
        (Method::GetAccess, false),
    ] {
        let verified = verifier.verify(bearer("support"), method.need());
        assert_eq!(verified.is_ok(), is_allowed, "{method:?}");
    }
    assert!(verifier.verify(bearer("support"), CLIENT).is_err());
    assert!(
        verifier
            .verify(bearer("ci"), Method::AdjustTenant.need())
            .is_ok()
    );
}

#[test]
fn only_a_principal_of_all_tenants_sees_the_overflow_row() {
    let rows = [Some("acme"), Some("eu-1"), None].map(|tenant| LedgerRow {
        tenant: tenant.map(|it| TenantName::new(it).unwrap()),
        ..LedgerRow::default()
    });
    for (token, expected) in [
        ("root", [true, true, true]),
        ("acme", [true, false, false]),
        ("fleet", [false, true, false]),
    ] {
        let need = Need::of("/weir.v1.TargetsService/GetTarget");
        let caller = verifier_of(sample()).verify(bearer(token), need).unwrap();
        let seen = rows.each_ref().map(|it| caller.sees_row(it));
        assert_eq!(seen, expected, "{token}");
    }
}

#[test]
fn a_call_gets_the_first_priority_and_no_foreign_one() {
    for (own, named, expected) in [
        ("batch,caf\u{e9}", "", Some("batch")),
        ("batch,caf\u{e9}", UNNAMED_PRIORITY, Some("batch")),
        ("batch,caf\u{e9}", "cafe\u{301}", Some("cafe\u{301}")),
        ("batch,caf\u{e9}", "urgent", None),
        ("batch", "*", None),
        ("*", "urgent", Some("urgent")),
        ("*", "", Some("")),
    ] {
        let policy = edit(sample(), [set("fleet", &[], &format!("priorities={own}"))]).unwrap();
        let caller = verifier_of(policy).verify(bearer("fleet"), CLIENT).unwrap();
        let mut ask = Ask::default();
        (ask.target, ask.tenant, ask.priority) = ("resume".into(), "a".into(), named.into());
        let is_allowed = caller.confine_call(&mut ask).is_ok();
        assert_eq!(
            is_allowed.then_some(ask.priority.as_str()),
            expected,
            "{own} {named}"
        );
    }
}

#[test]
fn only_an_untrusted_bound_principal_is_confined_and_only_from_level_5() {
    let changes = [
        set("own", &[Role::Client], "bound=a trusted=true"),
        add("own", "own"),
    ];
    let policy = edit(sample(), changes).unwrap();
    let owners = ["acme", "removed", "own", "fleet", "anonymous"];
    for (isolates, enabled, expected) in [(true, true, 2), (false, true, 0), (true, false, 0)] {
        let policy = Policy {
            enabled,
            ..policy.clone()
        };
        let verifier = verifier_of(Policy::default()).successor(policy, isolates);
        let isolation = Isolation(verifier.into());
        let confined = owners
            .into_iter()
            .filter(|it| isolation.confines(&verifier::principal(it).unwrap()));
        assert_eq!(Vec::from_iter(confined), owners[..expected]);
    }
}

#[test]
fn rights_that_version_1_would_skip_get_a_format_that_it_refuses() {
    for (change, format) in [
        (set("acme", &[], "trusted=true"), 2),
        (set("fleet", &[], "priorities=batch"), 2),
        (set("ci", &[Role::TenantAdmin], ""), 2),
        (set("new", &[Role::Caller], ""), 2),
        (set("acme", &[], "trusted=false priorities=*"), 1),
    ] {
        let policy = edit(sample(), [change]).unwrap();
        assert_eq!(stored::encode(&policy)[0], format);
        assert_eq!(policy.needs_level_5(), format == 2);
    }
}

#[test]
fn a_wrong_change_says_what_is_wrong() {
    let many = format!("tenants={}a", "a,".repeat(ACCESS_NAMES_MAX));
    for (change, expected) in [
        (set("", &[Role::Client], ""), "name must not be empty"),
        (set("anonymous", &[Role::Client], ""), "name must not be"),
        (set("node 1", &[Role::Client], ""), "name must not be"),
        (set("new", &[], ""), "roles must be given"),
        (set("new", &[Role::Unspecified], ""), "roles must be known"),
        (set("fleet", &[], "targets=*/gpt"), "targets may have `*`"),
        (set("fleet", &[], "tenants=a\nb"), "tenants must not"),
        (set("fleet", &[], &many), "tenants must have at most"),
        (set("fleet", &[], "bound="), "bound_tenant must not"),
        (set("ci", &[], "bound=a"), "tenants must be `*`"),
        (set("ci", &[Role::ClusterAdmin], ""), "targets must be `*`"),
        (set("ci", &[], "certificates=worker"), "certificates must"),
        (set("ci", &[], "certificates=*"), "certificates must"),
        (
            set("fleet", &[], "priorities=a,b*"),
            "priorities must be whole",
        ),
        (
            set("new", &[Role::Caller, Role::Client], ""),
            "roles must not combine",
        ),
        (set("fleet", &[Role::Caller], ""), "roles must not change"),
        (set("fleet", &[], "models=a"), "models must be given only"),
        (
            set("new", &[Role::Caller], "models=a;b"),
            "models must each",
        ),
        (
            set("new", &[Role::Caller], "certificates=a"),
            "certificates must be empty",
        ),
        (
            set("new", &[Role::Caller], "trusted=true"),
            "trusted must not",
        ),
        (add("nobody", "new"), "principal must exist"),
        (add("ci", "fleet"), "sha256 must be that of a new"),
        (revoke("wrong"), "token must be the id"),
        (Change::RemovePrincipal("x".into()), "principal must exist"),
        (Change::RemovePrincipal("root".into()), "this would lock"),
        (set("root", &[Role::PolicyAdmin], ""), "this would lock"),
        (revoke("root"), "this would lock"),
    ] {
        let error = edit(sample(), [change]).err().expect(expected);
        assert!(error.message.starts_with(expected), "{error}");
    }
    assert!(edit(Policy::default(), [Change::Enabled(true)]).is_err());
    assert!(
        sample()
            .edited(&Change::Enabled(false), &bearer("ci"), 0)
            .is_err()
    );
}

#[test]
fn a_repeated_change_changes_nothing() {
    let again = [add("ci", "ci"), set("fleet", &[Role::Client], "")];
    assert!(edit(sample(), again).unwrap() == sample());
}

#[test]
fn tokens_and_bytes_are_bounded() {
    let tokens = |count| (0..count).map(|n: usize| add("ci", &n.to_string()));
    assert!(edit(sample(), tokens(PRINCIPAL_TOKENS_MAX - 1)).is_ok());
    let targets = vec!["t".repeat(128); ACCESS_NAMES_MAX].join(",");
    let large = (0..=ACCESS_BYTES_MAX / targets.len()).map(|n| {
        set(
            &n.to_string(),
            &[Role::Client],
            &format!("targets={targets}"),
        )
    });
    for full in [
        edit(sample(), tokens(PRINCIPAL_TOKENS_MAX)),
        edit(sample(), large),
    ] {
        assert_eq!(full.err().unwrap().reason, Reason::Full);
    }
}

#[test]
fn format_1_keeps_its_bytes() {
    assert_eq!(stored::encode(&sample()), FROZEN_V1);
    assert!(stored::decode(FROZEN_V1) == sample());
}

#[test]
fn format_2_keeps_its_bytes() {
    use super::policy::{PrincipalRecord, Token};
    use super::rights::{self, Patterns, Rights, Tenants};
    let key = PrincipalRecord {
        rights: Rights {
            targets: Patterns::new(&["llm".to_owned()]),
            tenants: Tenants::Bound(weir_admission::TenantName::new("acme").unwrap()),
            is_trusted: true,
            priorities: vec!["low".into()],
            models: vec!["gpt-*".into()],
            ..Rights::of([rights::Role::Caller])
        },
        certificates: Vec::new(),
        tokens: vec![Token {
            hash: TokenHash::of("key"),
            added_unix_s: NOW,
            expires_unix_s: NOW + 3_600,
        }],
    };
    let support = PrincipalRecord::new(Rights::of([rights::Role::TenantAdmin]));
    let principals = [("key", key), ("support", support)]
        .map(|(name, it)| (weir_admission::Principal::new(name).unwrap(), Arc::new(it)));
    let policy = Policy {
        enabled: true,
        principals: principals.into(),
        node_token: "nodes".into(),
        former_clusters: vec!["former".into()],
    };
    assert_eq!(stored::encode(&policy), FROZEN_V2);
    assert!(stored::decode(FROZEN_V2) == policy);
}

#[test]
fn bytes_that_cannot_be_read_deny_everything() {
    let newer = [&[3], &FROZEN_V1[1..]].concat();
    for bytes in [&newer, &FROZEN_V1[..FROZEN_V1.len() - 1]] {
        assert_eq!(
            verdicts(stored::decode(bytes), &bearer("root")),
            "+????????"
        );
    }
}

fn any_change() -> impl Strategy<Value = Change> {
    const NAME: &str = "root|ci|fleet|new";
    let roles = &[
        Role::Caller,
        Role::Client,
        Role::Observer,
        Role::TenantAdmin,
        Role::PolicyAdmin,
        Role::ClusterAdmin,
    ];
    let keys = "((targets|tenants|bound|certificates|priorities|models)=[ae\u{301}*,]{1,3} ){0,2}(trusted=true)?";
    prop_oneof![
        (NAME, prop::sample::subsequence(roles, 0..3), keys)
            .prop_map(|(name, roles, keys)| set(&name, &roles, &keys)),
        (NAME, NAME).prop_map(|(name, token)| add(&name, &token)),
        NAME.prop_map(|token| revoke(&token)),
        NAME.prop_map(Change::RemovePrincipal),
        any::<bool>().prop_map(Change::Enabled),
    ]
}

proptest! {
    #[test]
    fn changes_are_stored_whole_and_never_lock_their_author_out(changes in prop::collection::vec(any_change(), 1..20)) {
        let mut policy = sample();
        for change in changes {
            policy = edit(policy.clone(), [change]).unwrap_or(policy);
            prop_assert!(stored::decode(&stored::encode(&policy)) == policy);
            prop_assert!(edit(policy.clone(), [Change::Enabled(false)]).is_ok());
        }
    }
}

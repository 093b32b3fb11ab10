//! The answers to renewals survive the wire, and invalid ones name their field.

use crate::generate;
use proptest::prelude::*;
use weir_admission::{Lent, RenewOutcome};
use weir_proto::convert::renew::{read_response, write_response};
use weir_proto::v1;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn answers_read_back(renew in generate::renew(), policy in proptest::option::of(generate::policy())) {
        let (number, policy_version) = (renew.number, renew.policy_version);
        let lent = Lent { number, size: renew.holds, kept: renew.used, policy_version, policy };
        for outcome in [RenewOutcome::Lent(Box::new(lent)), RenewOutcome::Stale, RenewOutcome::Full] {
            prop_assert_eq!(read_response(&write_response(&outcome)), Ok(outcome));
        }
    }
}

#[test]
fn invalid_answers_name_their_fields() {
    let fields = |status, lent| {
        let violations = read_response(&v1::RenewResponse { status, lent }).unwrap_err();
        Vec::from_iter(violations.listed().iter().map(|it| it.field.clone()))
    };
    let lent = v1::Lent {
        size: [(String::new(), 1)].into(),
        kept: vec![0; 33],
        policy: Some(v1::Policy {
            blocks: 9,
            home: Some(String::new()),
            ..v1::Policy::default()
        }),
        ..v1::Lent::default()
    };
    assert_eq!(fields(9, None), ["status"]);
    assert_eq!(fields(1, None), ["lent"]);
    assert_eq!(
        fields(1, Some(lent))[..4],
        [
            "lent.size[\"\"]",
            "lent.kept",
            "lent.policy.blocks",
            "lent.policy.home"
        ]
    );
}

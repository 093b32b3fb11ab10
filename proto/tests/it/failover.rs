//! After which responses a routed call fails over.

use weir_proto::failover::{follows, is_refusal};
use weir_proto::v1::ProviderResponse;

fn response(status: u32, error: &str) -> ProviderResponse {
    ProviderResponse {
        status,
        error: error.into(),
        ..ProviderResponse::default()
    }
}

#[test]
fn an_upstream_is_blamed_as_in_the_clients() {
    for line in include_str!("../../../client/conformance/failover.txt").lines() {
        let (expected, rest) = line.split_once(' ').unwrap();
        let (status, body) = rest.split_once(' ').unwrap();
        let fails_over = follows(&response(status.parse().unwrap(), body));
        assert_eq!(fails_over, expected == "yes", "{line}");
        assert!(!is_refusal(200, body.as_bytes()));
    }
}

#[test]
fn an_error_within_a_success_counts_like_its_status_until_output_has_come() {
    for (error, expected) in [
        (r#"{"error":{"type":"overloaded_error"}}"#, true),
        (r#"{"error":{"type":"server_error"}}"#, true),
        (r#"{"error":{"code":502}}"#, true),
        (r#"{"error":{"code":504}}"#, false),
        (r#"{"error":{"code":5020}}"#, false),
        (r#"{"error":{"type":"invalid_request_error"}}"#, false),
        ("", false),
    ] {
        let mut response = response(200, error);
        assert_eq!(follows(&response), expected, "{error}");
        response.usage = r#"{"output_tokens":1}"#.into();
        assert!(!follows(&response), "{error}");
        response.output_bytes = Some(0);
        assert_eq!(follows(&response), expected, "{error}");
        response.output_bytes = Some(1);
        assert!(!follows(&response), "{error}");
    }
    assert!(!follows(&response(0, "overloaded")));
}

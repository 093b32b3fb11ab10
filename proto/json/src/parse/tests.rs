use super::*;
use crate::requests::{Admit, Release, Report};
use crate::{Millis, Units};
use proptest::prelude::*;

#[test]
fn a_request_may_be_written_in_many_ways() {
    let plain: Admit = parse(br#"{"target":"a","cost":{"t":1000},"wait_ms":1500}"#).unwrap();
    assert_eq!(plain.cost.0["t"], Units(1000));
    assert_eq!(plain.wait_ms, Some(Millis::from_micros(1_500_000)));
    for body in [
        "\u{feff}{\"target\":\"a\",\"cost\":{\"t\":1000},\"wait_ms\":1500}",
        "\r\n {\"target\": \"\\u0061\",\r\n\t\"cost\": {\"t\": 1e3}, \"wait_ms\": 1.5E3}\r\n",
        r#"{"wait_ms":1500.0,"tenant":null,"cost":{"t":1000.0,"u":null},"target":"a"}"#,
    ] {
        assert_eq!(parse(body.as_bytes()).as_ref(), Ok(&plain), "{body}");
    }
}

#[test]
fn a_key_is_not_taken_for_a_part_of_the_error() {
    let error = parse::<Admit>(br#"{"cost":{", expected x":null,", expected x":2}}"#);
    let expected = r#"cost has ", expected x" twice"#;
    assert_eq!(error.unwrap_err().to_string(), expected);
}

#[test]
fn an_error_names_the_field_and_the_remedy() {
    let deep = format!(r#"{{"labels":{}"#, "[".repeat(NESTING_MAX));
    let cases: &[(&[u8], &str)] = &[
        (b"", "body is empty"),
        (b"target=a&cost=1", "body looks like a form"),
        (b"'{target:a}'", "body begins with a quote"),
        (br#"["a",{"t":1}]"#, "body must be a JSON object"),
        (b"\xFF\xFE{\0}\0", "body is in UTF-16"),
        (
            b"{\"target\":\"caf\xE9\"}",
            "body must be in UTF-8, but is not from byte 14",
        ),
        (
            br#"{"target":"a",}"#,
            "body is not valid JSON: trailing comma at line 1",
        ),
        (
            br#"{"target":"a","cost":{}}{}"#,
            "body is not valid JSON: trailing characters",
        ),
        (deep.as_bytes(), "body must be nested at most 32 levels"),
        (br#"{"target":"a"}"#, "cost is required"),
        (br#"{"target":"a","target":"b"}"#, "target is there twice"),
        (
            br#"{"waitMs":1}"#,
            r#"waitMs is no field of this message; did you mean "wait_ms"?"#,
        ),
        (
            br#"{"tennant":"a"}"#,
            r#"tennant is no field of this message; did you mean "tenant"?"#,
        ),
        (
            br#"{"x":1}"#,
            "x is no field of this message; use one of target, cost,",
        ),
        (
            br#"{"cost":5}"#,
            "cost must be an object with a value for each name, not integer `5`",
        ),
        (br#"{"cost":{"t":1,"t":2}}"#, r#"cost has "t" twice"#),
        (
            br#"{"cost":{"t":1.5}}"#,
            "cost.t must be a whole number from 0, not floating point `1.5`",
        ),
        (
            br#"{"cost":{"t":-1}}"#,
            "cost.t must be a whole number from 0, not integer `-1`",
        ),
        (
            br#"{"cost":{"t":1e30}}"#,
            "cost.t must be a whole number from 0",
        ),
        (
            br#"{"wait_ms":"5s"}"#,
            r#"wait_ms must be a number of milliseconds from 0 to 1e12, not string "5s""#,
        ),
    ];
    for (body, expected) in cases {
        let error = parse::<Admit>(body).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}, not {expected}");
    }
    let error = parse::<Release>(br#"{"outcome":"notSent"}"#).unwrap_err();
    assert_eq!(
        error.detail,
        r#"has an unknown value; did you mean "not_sent"?"#
    );
    let error = parse::<Report>(br#"{"calls":[{"target":"a","actual":{}}]}"#).unwrap_err();
    assert_eq!(error.to_string(), "calls[0].id is required");
}

#[test]
fn parts_of_a_response_may_be_text_or_json() {
    let body = br#"{"grant":"g","response":{"headers":{"retry-after":7},"error":"a\"b","usage":{"n": 1}}}"#;
    let response = parse::<Release>(body).unwrap().response.unwrap();
    assert_eq!(response.headers.unwrap().0["retry-after"].0, "7");
    assert_eq!(response.error.unwrap().0, "a\"b");
    assert_eq!(response.usage.unwrap().0, r#"{"n": 1}"#);
}

proptest! {
    #[test]
    fn brackets_in_strings_are_no_nesting(text in r#"[\[\]{}"\\a]{0,200}"#) {
        let body = serde_json::json!({"target": text, "cost": {}}).to_string();
        prop_assert_eq!(parse::<Admit>(body.as_bytes()).unwrap().target, text);
    }

    #[test]
    fn a_duration_survives_to_the_microsecond(micros in 0..1_000_000_000_000_u64) {
        let text = serde_json::to_string(&Millis::from_micros(micros)).unwrap();
        prop_assert_eq!(serde_json::from_str::<Millis>(&text).unwrap().micros(), micros);
    }

    #[test]
    fn an_error_stays_short(name in "\\PC{0,3000}") {
        for body in [serde_json::json!({&name: 1}), serde_json::json!({"wait_ms": name})] {
            let error = parse::<Admit>(body.to_string().as_bytes()).unwrap_err();
            prop_assert!(error.to_string().len() < 1024);
        }
    }
}

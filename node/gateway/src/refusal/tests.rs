use super::*;
use RejectReason::{Deadline, NeverFits, QueueFull};

fn header(response: &Response<Bytes>, name: &str) -> String {
    let value = response.headers().get(name);
    value.map_or("-", |it| it.to_str().unwrap()).to_owned()
}

#[test]
fn an_error_of_the_client_says_whether_to_retry() {
    let rejected = |reason, seconds, note: &str| {
        Error::Rejected(Rejection {
            reason,
            limit: String::new(),
            cap: 0,
            cost: 0,
            earliest_in: Duration::from_secs_f64(seconds),
            message: format!("no room{note}"),
        })
    };
    let message = String::new;
    #[rustfmt::skip]
    let cases = [
        (rejected(Deadline, 40.2, ""), "429 deadline 41 -"),
        (rejected(Deadline, 61.0, " (the limit is spent)"), "429 deadline 61 false"),
        (rejected(QueueFull, 0.0, ""), "429 queue_full 1 -"),
        (rejected(QueueFull, 900.0, " (running calls have reserved it, and may leave some)"), "429 queue_full 1 -"),
        (rejected(QueueFull, 9.0, " (the budget is spent)"), "402 queue_full - false"),
        (rejected(Deadline, 3600.0, " (the budget's credit is spent)"), "402 deadline - false"),
        (rejected(Deadline, 3600.0, " (the credit is spent)"), "429 deadline 3600 false"),
        (rejected(QueueFull, 9.0, " (the limit is spent) (payment required)"), "402 queue_full - false"),
        (rejected(NeverFits, 0.0, ""), "400 never_fits - false"),
        (rejected(NeverFits, 0.0, " (the limit is spent)"), "429 never_fits - false"),
        (Error::DeadlinePassed, "429 deadline_passed 1 -"),
        (Error::Overloaded, "503 overloaded 1 -"),
        (Error::Invalid { message: message() }, "400 malformed - false"),
        (Error::Denied { message: message() }, "500 misconfigured - false"),
        (Error::TargetUnknown { target: message() }, "500 misconfigured - false"),
    ];
    for (error, expected) in cases {
        let response = Refusal::of_client(&error, "llm").response(Api::OpenAi);
        let headers =
            ["x-weir-reason", "retry-after", "x-should-retry"].map(|it| header(&response, it));
        assert_eq!(
            format!("{} {}", response.status().as_u16(), headers.join(" ")),
            expected,
            "{error}"
        );
    }
}

#[test]
fn a_rejection_begins_with_what_a_caller_can_understand() {
    for (limit, note, expected) in [
        ("provider:unpaid", "", "the provider has refused the bill"),
        (
            "monthly",
            " (the budget is spent)",
            "too little of the budget",
        ),
        (
            "paid",
            " (the budget's credit is spent)",
            "too little credit",
        ),
        ("rpm", "", "no room"),
    ] {
        let rejection = Rejection {
            reason: Deadline,
            limit: limit.to_owned(),
            cap: 0,
            cost: 0,
            earliest_in: Duration::ZERO,
            message: format!("no room{note}"),
        };
        let text = explained(&rejection);
        assert!(
            text.starts_with(expected) && text.ends_with("no room"),
            "{text}"
        );
    }
}

#[test]
fn each_api_gets_its_shape_and_names_stay_text() {
    let mut refusal = Refusal::new(Cause::TenantBusy, "a \"b\"\r\n");
    refusal.limit = Some("ü 5%\r\nx: y".to_owned());
    for (api, message, kind, name) in [
        (
            Api::OpenAi,
            "/error/message",
            "/error/code",
            "weir_tenant_busy",
        ),
        (
            Api::Anthropic,
            "/error/message",
            "/error/type",
            "rate_limit_error",
        ),
        (
            Api::Gemini,
            "/error/message",
            "/error/status",
            "RESOURCE_EXHAUSTED",
        ),
        (
            Api::Bedrock,
            "/message",
            "x-amzn-errortype",
            "ThrottlingException",
        ),
    ] {
        let response = refusal.response(api);
        let body: Value = serde_json::from_slice(response.body()).unwrap();
        assert_eq!(body.pointer(message).unwrap(), "Weir: a \"b\"\r\n");
        assert_eq!(
            body.pointer(kind)
                .cloned()
                .unwrap_or_else(|| header(&response, kind).into()),
            name
        );
        assert_eq!(
            header(&response, "x-weir-limit"),
            "%C3%BC%205%25%0D%0Ax:%20y"
        );
    }
}

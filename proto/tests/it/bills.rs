//! What bills add to the wire: whole reports, the marks in answers, and the rules of a prepaid grant.

use crate::fixtures::amounts;
use crate::{generate, generate_bills, wire};
use proptest::prelude::*;
use weir_admission::{
    AdmitOutcome, CallOutcome, DimensionName, EstimateCause, Expected, Extent, Forecast, LabelName,
    LabelValue, LimitName, Operation, PriceDetails, PriceEntry, PriceRow, Principal, Rejected,
    ReleaseOutcome, Report, ReportOutcome, Response, Rules, ShardId, Verdict, WorkerOperation,
};
use weir_proto::call::{self, Answer, Ignored, Receipt, Reported, Unparsed, restrict_report};
use weir_proto::convert::{self, RequestContext, billing, link, session};
use weir_proto::stored::batch_format;
use weir_proto::v1;

fn name(text: &str) -> DimensionName {
    DimensionName::new(text).unwrap()
}

fn context(principal: &Principal) -> RequestContext<'_> {
    RequestContext {
        principal,
        shards: 16,
        wakes: false,
    }
}

/// Checks a reported call that may use 10 to 500 tokens, after `change`.
fn reported(change: impl FnOnce(&mut v1::UngatedCall)) -> (Report, Option<Unparsed>) {
    let mut message = v1::UngatedCall {
        target: "api".into(),
        tenant: "acme".into(),
        priority: "p".into(),
        admission_id: "a".into(),
        attempt: 1,
        cost: [("requests".into(), 1), ("tokens".into(), 10)].into(),
        cost_max: [("tokens".into(), 500)].into(),
        ..v1::UngatedCall::default()
    };
    change(&mut message);
    let call = call::UngatedCall::from(message.clone());
    assert_eq!(v1::UngatedCall::from(call.clone()), message);
    let checked = call.check(context(&Principal::new("worker").unwrap()));
    let (Operation::Worker(WorkerOperation::Report(report)), unparsed) = checked.unwrap() else {
        panic!("not a report");
    };
    (Report::clone(&report), unparsed)
}

fn across_a_link(answer: Answer) -> v1::SessionAnswer {
    let sent = session::write_answer(1, Ok(answer.clone()));
    assert_eq!(
        link::read_answer(sent.clone(), ShardId(0)),
        Some(Ok(answer))
    );
    sent
}

fn rejection(decision: call::Decision) -> v1::Rejected {
    use v1::{admit_response::Decision, session_answer::Answer as Sent};
    let Some(Sent::Admit(response)) = across_a_link(Answer::Admit(decision)).answer else {
        panic!("no decision");
    };
    let Some(Decision::Rejected(rejected)) = response.decision else {
        panic!("{response:?}");
    };
    rejected
}

#[test]
fn a_reported_call_has_its_response_read_unless_its_caller_knows_better() {
    let with_response = |outcome: v1::CallOutcome| {
        reported(|it| {
            it.response = Some(v1::ProviderResponse::default());
            (it.outcome, it.actual) = (outcome.into(), [("tokens".into(), 7)].into());
        })
    };
    let refusal = Response {
        verdict: Verdict::Throttled,
        ..Response::default()
    };
    for (said, outcome) in [
        (v1::CallOutcome::Unspecified, refusal.outcome()),
        (v1::CallOutcome::Failed, CallOutcome::Failed),
    ] {
        let (mut report, unparsed) = with_response(said);
        let read = amounts(&[("requests", 1), ("tokens", 0)]);
        (unparsed.unwrap()).complete_report(&mut report, refusal.clone(), &read);
        let used = amounts(&[("requests", 1), ("tokens", 7)]);
        assert_eq!((report.outcome, report.actual), (outcome, used));
    }
    assert_eq!(with_response(v1::CallOutcome::NotSent).1, None);
}

#[test]
fn older_rules_charge_what_is_unknown_at_its_upper_bound() {
    type Change = fn(&mut v1::UngatedCall);
    let cases: [(Change, &[(&str, u64)]); 3] = [
        (|it| it.running = true, &[("requests", 1), ("tokens", 500)]),
        (
            |it| it.actual = [("tokens".into(), 42)].into(),
            &[("requests", 1), ("tokens", 42)],
        ),
        (|it| it.outcome = v1::CallOutcome::NotSent.into(), &[]),
    ];
    for (change, charged) in cases {
        let (mut report, _) = reported(change);
        restrict_report(&mut report);
        assert_eq!(report.actual, amounts(charged));
    }
    let (running, _) = reported(|it| it.running = true);
    assert_eq!(running.billing.estimated, Some(EstimateCause::Running));
}

#[test]
fn causes_and_ignored_names_cross_a_link() {
    let stated = ["inptu", "output", "token"];
    let ignored = Ignored::of(stated, &[name("token"), name("inptu")]);
    assert_eq!(ignored, Ignored(0b101));
    assert_eq!(Vec::from_iter(ignored.among(stated)), ["inptu", "token"]);
    for cause in EstimateCause::ALL {
        let mut receipt = Receipt::from(ReleaseOutcome::Applied);
        (receipt.estimated, receipt.ignored) = (Some(cause), ignored);
        across_a_link(Answer::Release(receipt));
        let on_the_wire = convert::release::write(receipt).estimated().as_str_name();
        assert_eq!(
            on_the_wire.to_lowercase(),
            format!("estimate_cause_{}", cause.as_str())
        );
    }
    let calls = [["b", "a"], ["c", "a"]].map(|names| {
        let mut call = Reported::from(Some(ReportOutcome::Charged));
        call.ignored = names.map(name).into();
        call
    });
    assert_eq!(convert::report::write_all(&calls).ignored, ["a", "b", "c"]);
    let mut call = Reported::from(None);
    call.ignored = vec![name("a")];
    across_a_link(Answer::Report(call));
}

fn budget(room_in: u64) -> Extent {
    Extent {
        each: LabelName::new("tenant").ok(),
        room_in: Some(room_in),
        dimension: Some(name("micro_usd")),
        ..Extent::default()
    }
}

#[test]
fn a_refusal_names_the_reservation_and_tells_whether_the_limit_is_spent() {
    for (earliest_in, spent) in [(999, false), (1_000, true), (1_001, true)] {
        let full = Rejected::QueueMax {
            limit: LimitName::new("budget").ok(),
            own_limit: Some(Extent {
                reservation: Some(1_280_000),
                ..budget(1_000)
            }),
            earliest_in,
        };
        let told = rejection(call::Decision::new(
            AdmitOutcome::Rejected(full),
            ShardId(0),
        ));
        assert_eq!(told.spent, Some(spent));
        assert!(told.message.contains("the call reserves $1.28"), "{told:?}");
    }
}

#[test]
fn a_cap_of_0_is_told_as_a_spent_limit() {
    let never = Rejected::NeverFits {
        limit: LimitName::new("budget").unwrap(),
        cap: 0,
        cost: 5,
        policy_version: 1,
    };
    let mut decision = call::Decision::new(AdmitOutcome::Rejected(never), ShardId(0));
    assert_eq!(rejection(decision.clone()).spent, None);
    decision.suspended = Some(Box::new(budget(77)));
    let told = rejection(decision);
    assert_eq!((told.spent, told.earliest_in_us), (Some(true), 77));
    assert_eq!(told.own_limit.unwrap().each, "tenant");
}

#[test]
fn a_prepaid_grant_gets_the_prices_of_its_day() {
    let row = |from_day, price| PriceRow {
        from_day,
        above_input_tokens: Some(9),
        prices: [(name("input"), price)].into(),
        ..PriceRow::default()
    };
    let details = |when| PriceDetails {
        extra: [(name("pages"), 5)].into(),
        when,
        ..PriceDetails::default()
    };
    let dated = details(vec![row(None, 2), row(Some(100), 3), row(Some(101), 4)]);
    let entry = PriceEntry {
        name: &LabelValue::new("large").unwrap(),
        matched: &LabelValue::new("large").unwrap(),
        plain: &[(name("input"), 1)].into(),
        details: Some(&dated),
    };
    let forecast = Forecast(vec![Expected {
        dimension: name("input"),
        lower: 10,
        estimate: 30,
        is_open: true,
        is_learned: true,
        upper: 0,
    }]);
    let read = |entry| billing::read(&billing::write(entry, true, 100, &forecast));
    let rules = read(Some(entry));
    assert_eq!(
        rules.details,
        Some(details(vec![row(None, 2), row(None, 3)]))
    );
    assert_eq!((&rules.plain, &rules.forecast), (entry.plain, &forecast));
    assert!(rules.use_stated_cost);
    let plain = PriceEntry {
        details: None,
        ..entry
    };
    assert_eq!(read(Some(plain)).details, Some(PriceDetails::default()));
    assert_eq!(read(None).details, None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_bill_of_a_step_crosses_the_wire(step in generate_bills::step()) {
        let mut request = wire::release(&step, 16);
        request.prepaid = step.prepaid.as_deref().map(convert::prepaid::write);
        prop_assert_eq!(convert::release::read(request, context(&step.principal)), Ok(step));
    }

    #[test]
    fn a_restricted_report_fits_the_format_of_1_0(mut report in generate_bills::report()) {
        restrict_report(&mut report);
        prop_assert!(batch_format(&[report.into()]) <= Rules::V4);
    }

    #[test]
    fn a_report_of_1_0_is_not_changed_by_restricting_it(report in generate::report()) {
        let mut restricted = report.clone();
        restrict_report(&mut restricted);
        prop_assert_eq!(restricted, report);
    }
}

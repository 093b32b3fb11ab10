//! What is read by hand is what prost would have read, whatever the bytes.

use crate::frame::{admitted, number};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use prost::Message;
use weir_admission::{
    AdmitOutcome, Operation, Outcome, Principal, ShardId, TargetName, WorkerOperation,
    WorkerOutcome,
};
use weir_proto::convert::session::NameCache;
use weir_proto::convert::{self, RequestContext};
use weir_proto::frame::{Encoded, Numbered, Request, RequestReader, Requested, Response};
use weir_proto::v1::{self, session_request};

const NAME: &str = "[a-c]{1,3}|x{128}";

prop_compose! {
    fn valid_ask()(
        [target, tenant, priority] in [NAME; 3],
        admission_id in "[a-zé]{1,40}",
        (attempt, ask) in (1..u64::MAX, 1..u32::MAX),
        [deadline_us, answer_within_us] in [0..1_u64 << 40, 0..300],
        (dry_run, wake) in select(&[(false, false), (false, true), (true, false)]),
        cost in btree_map(NAME, 1..1_000_u64, 1..=8),
        cost_max in btree_map(NAME, 1_000..1_u64 << 40, 0..=8),
        calls in prop_oneof![Just(0), any::<u32>()],
        labels in btree_map(NAME, "[aé]{0,3}", 0..=8),
    ) -> v1::AdmitRequest {
        v1::AdmitRequest {
            target, tenant, priority, admission_id, attempt, ask, cost, cost_max, labels, deadline_us, dry_run, wake,
            answer_within_us, calls, with_remaining: false, upstreams: Vec::new(), avoid: Vec::new(), affinity: 0, sends_heartbeats: false,
}
    }
}

prop_compose! {
    /// Often with some of the fields of routing, which need not agree with each other or with its labels.
    fn any_ask()(
        ask in valid_ask(),
        routing in proptest::option::weighted(0.3, (vec(NAME, 0..3), vec(NAME, 0..2), prop_oneof![Just(0), number()])),
    ) -> v1::AdmitRequest {
        let (upstreams, avoid, affinity) = routing.unwrap_or_default();
        v1::AdmitRequest { upstreams, avoid, affinity, ..ask }
    }
}

/// A field that holds a message or a text.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(number.into(), &content.to_vec(), &mut bytes);
    bytes
}

/// Any field: mostly of a known number, in every wire type, and sometimes one of a newer version.
fn stray_field() -> impl Strategy<Value = Vec<u8>> {
    let content = select(vec![
        &b""[..],
        b"a",
        b"\xff",
        "é".as_bytes(),
        b"\x0a\x01a\x10\x07",
        b"\x10\x07",
        b"\x0a\x01\xff",
    ]);
    (
        prop_oneof![9 => 1..15_u8, 1 => 15..40_u8],
        0..4,
        number(),
        content,
    )
        .prop_map(|(tag, kind, value, content)| {
            let mut bytes = Vec::new();
            match kind {
                0 => prost::encoding::uint64::encode(tag.into(), &value, &mut bytes),
                1 => prost::encoding::fixed64::encode(tag.into(), &value, &mut bytes),
                _ => bytes = field(tag, content),
            }
            bytes
        })
}

/// Mostly the message as it is. Otherwise it is merged with another, or has a stray field before or after it.
fn disturbed(message: impl Strategy<Value = Vec<u8>> + 'static) -> BoxedStrategy<Vec<u8>> {
    let message = message.boxed();
    let joined = |(one, other): (Vec<u8>, Vec<u8>)| [one, other].concat();
    prop_oneof![
        8 => message.clone(),
        1 => (message.clone(), message.clone()).prop_map(joined),
        1 => (stray_field(), message.clone()).prop_map(joined),
        1 => (message, stray_field()).prop_map(joined),
    ]
    .boxed()
}

/// A message with one frame, each of whose items has one of these contents in the field `kind`. Sometimes a bit is flipped.
fn framed(
    kind: u8,
    content: impl Strategy<Value = Vec<u8>> + 'static,
) -> impl Strategy<Value = Vec<u8>> {
    let item = (number(), disturbed(content)).prop_map(move |(sequence, content)| {
        let mut item = field(kind, &content);
        prost::encoding::uint64::encode(1, &sequence, &mut item);
        item
    });
    let frame = vec(disturbed(item).prop_map(|it| field(1, &it)), 1..3).prop_map(|it| it.concat());
    let message = disturbed(disturbed(frame).prop_map(|it| field(2, &it)));
    (
        message,
        proptest::option::weighted(0.2, (any::<Index>(), 0..8)),
    )
        .prop_map(|(mut bytes, flip)| {
            if let Some((at, bit)) = flip {
                *at.get_mut(&mut bytes) ^= 1_u8 << bit;
            }
            bytes
        })
}

fn with_caller<T>(read: impl FnOnce(RequestContext<'_>) -> T) -> T {
    let principal = Principal::new("worker").unwrap();
    read(RequestContext {
        principal: &principal,
        shards: 4,
        wakes: true,
    })
}

fn by_hand(
    bytes: Vec<u8>,
    allows: &dyn Fn(&str, &str) -> bool,
) -> Result<Option<Request>, prost::DecodeError> {
    let names = &mut NameCache::default();
    with_caller(|caller| {
        RequestReader {
            names,
            context: caller,
            allows,
        }
        .read(&Encoded::new(bytes))
    })
}

/// Checks what is left to check, so that both ways of reading can be compared.
fn checked(mut numbered: Numbered) -> Numbered {
    if let Requested::Unchecked(Some(request)) = &numbered.operation {
        let request = (**request).clone();
        if let Ok(Operation::Worker(WorkerOperation::Admit(ask))) =
            with_caller(|it| request.check(&mut NameCache::default(), it))
        {
            numbered.operation = Requested::Checked(ask);
        }
    }
    numbered
}

/// The ask in these bytes, if it needs no further check.
fn at_once(ask: &[u8], allows: &dyn Fn(&str, &str) -> bool) -> Option<weir_admission::Admit> {
    let Ok(Some(Request::Frame(mut frame))) = by_hand(field(2, &field(1, &field(3, ask))), allows)
    else {
        panic!("no frame");
    };
    match frame.remove(0).operation {
        Requested::Checked(ask) => Some(*ask),
        Requested::Unchecked(_) => None,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn a_usual_ask_is_checked_at_once_in_any_order_of_its_costs(mut ask in valid_ask()) {
        let expected = with_caller(|caller| convert::admit::read(ask.clone(), caller)).unwrap();
        let costs = std::mem::take(&mut ask.cost).into_iter().rev();
        let costs = costs.map(|cost| v1::AdmitRequest { cost: [cost].into(), ..Default::default() });
        let bytes = Vec::from_iter(costs.chain([ask]).flat_map(|part| part.encode_to_vec()));
        prop_assert_eq!(at_once(&bytes, &|_, _| true), Some(expected));
    }

    #[test]
    fn names_that_are_not_allowed_or_have_other_spellings_are_left_to_check(mut ask in valid_ask(), which in 0..6) {
        let allowed = (ask.target.clone(), ask.tenant.clone());
        match which {
            0 => ask.target = "é".into(),
            1 => ask.tenant = "é".into(),
            2 => ask.priority = "é".into(),
            3 => ask.cost = [("é".into(), 1)].into(),
            4 => ask.cost_max = [("é".into(), 1)].into(),
            _ => {}
        }
        let allows = |target: &str, tenant: &str| which < 5 || (target, tenant) != (&allowed.0, &allowed.1);
        prop_assert_eq!(at_once(&ask.encode_to_vec(), &allows), None);
    }

    #[test]
    fn an_invalid_ask_is_left_to_check(mut ask in valid_ask(), which in 0..16) {
        let too_long = weir_admission::limits::CALLER_DURATION_MAX + 1;
        match which {
            0 => ask.admission_id.clear(),
            1 => ask.admission_id = "x".repeat(129),
            2 => ask.admission_id.push('\n'),
            3 => ask.admission_id.push('\u{85}'),
            4 => ask.attempt = 0,
            5 => ask.ask = 0,
            6 => ask.cost.values_mut().for_each(|units| *units = 0),
            7 => ask.cost_max = ask.cost.iter().map(|(name, units)| (name.clone(), units - 1)).collect(),
            8 => ask.cost_max = [("a".into(), u64::MAX)].into(),
            9 => ask.cost = (0..9).map(|name| (name.to_string(), 1)).collect(),
            10 => ask.deadline_us = too_long,
            11 => ask.answer_within_us = too_long,
            12 => (ask.wake, ask.dry_run) = (true, true),
            13 => ask.tenant = "\t".into(),
            14 => ask.labels = [("a".into(), "\t".into())].into(),
            _ => ask.labels = (0..9).map(|name| (name.to_string(), "a".into())).collect(),
        }
        prop_assert!(with_caller(|caller| convert::admit::read(ask.clone(), caller)).is_err());
        prop_assert_eq!(at_once(&ask.encode_to_vec(), &|_, _| true), None);
    }

    #[test]
    fn requests_are_read_as_prost_reads_them(bytes in framed(3, any_ask().prop_map(|ask| ask.encode_to_vec()))) {
        let expected = v1::SessionRequest::decode(&*bytes).map(|request| request.message.map(|message| match message {
            session_request::Message::Hello(hello) => Request::Hello(hello),
            session_request::Message::Frame(frame) => {
                Request::Frame(frame.operations.into_iter().map(Numbered::from).map(checked).collect())
            }
        }));
        let read = by_hand(bytes, &|_, _| true).map(|request| request.map(|request| match request {
            Request::Frame(frame) => Request::Frame(frame.into_iter().map(checked).collect()),
            hello @ Request::Hello(_) => hello,
        }));
        prop_assert_eq!(read, expected);
    }

    #[test]
    fn responses_are_read_as_prost_reads_them(bytes in framed(2, admission())) {
        let expected = v1::SessionResponse::decode(&*bytes).map(|response| response.message.map(Response::from));
        prop_assert_eq!(Response::read(&Encoded::new(bytes)), expected);
    }
}

/// A [`v1::AdmitResponse`] that admits.
fn admission() -> impl Strategy<Value = Vec<u8>> {
    let decision = (admitted(), 0..256_u32).prop_map(|(admitted, shard)| {
        let outcome = Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted)));
        let response =
            convert::admit::answer(outcome, &TargetName::new("t").unwrap(), ShardId(shard));
        let Some(v1::admit_response::Decision::Admitted(admitted)) = response.unwrap().decision
        else {
            panic!("not admitted");
        };
        admitted.encode_to_vec()
    });
    (disturbed(decision), number(), number()).prop_map(
        |(decision, policy_version, home_within_us)| {
            let rest = v1::AdmitResponse {
                decision: None,
                policy_version,
                home_within_us,
            };
            [field(1, &decision), rest.encode_to_vec()].concat()
        },
    )
}

#[test]
fn a_name_with_other_spellings_is_left_to_check_also_if_it_is_cached() {
    let ask = v1::AdmitRequest {
        target: "a".into(),
        tenant: "é".into(),
        priority: "a".into(),
        admission_id: "a".into(),
        attempt: 1,
        ask: 1,
        cost: [("a".into(), 1)].into(),
        ..Default::default()
    };
    let names = &mut NameCache::default();
    convert::admit::check_call(names, &ask, "a").unwrap();
    let message = Encoded::new(field(2, &field(1, &field(3, &ask.encode_to_vec()))));
    let allows = &|_: &str, _: &str| true;
    let read = with_caller(|context| {
        RequestReader {
            names,
            context,
            allows,
        }
        .read(&message)
    });
    let Ok(Some(Request::Frame(frame))) = read else {
        panic!("no frame");
    };
    assert!(matches!(frame[0].operation, Requested::Unchecked(Some(_))));
}

#[test]
fn a_varint_above_64_bits_is_refused() {
    for (last, is_valid) in [(1, true), (2, false), (0x81, false)] {
        let item = [&[8][..], &[0xff; 9], &[last], &field(2, &field(1, &[]))].concat();
        assert_eq!(
            Response::read(&Encoded::new(field(2, &field(1, &item)))).is_ok(),
            is_valid,
            "{last}"
        );
    }
}

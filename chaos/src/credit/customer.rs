//! One customer: its calls, what the service does to its accounts, and its statements. All of it goes over HTTP.

use super::policy::{MODEL, UPSTREAM_LISTS, USER, token_price};
use super::record::{CreditCall, Event, Line, Statement, Step};
use super::shop::Shop;
use super::{BUDGETS, CREDIT, LAST_STEP, MEMBER, MEMBERS, TARGET};
use crate::mix::Mix;
use crate::sim::{RETRY_MS, net_pico_usd};
use crate::workload::http::{ADMIT, CANCEL, RELEASE};
use crate::workload::record::{micros, now_us};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

const ADJUST: &str = "/v1/tenant/adjust";
const UPDATE: &str = "/v1/tenant";

/// The upper bound of a call.
const TOKENS_MAX: Range<u64> = 1_000..2_000;
/// A top-up, in micro-USD. It pays for a few calls.
const TOP_UP: Range<u64> = 10_000..30_000;
/// A member's own cap, in micro-USD. The largest call fits into each.
const MEMBER_CAP: Range<u64> = 10_000..60_000;
/// A node that takes longer to answer may have given up an ask of its own, and asked again.
const PROMPT_US: u64 = 250_000;

struct Customer {
    shop: Rc<Shop>,
    tenant: &'static str,
    /// True if its calls list upstreams.
    is_routed: bool,
    /// Numbers its calls and adjustments.
    serial: u64,
    /// The limit that has rejected its last call, with that call's member.
    lacks: Option<(&'static str, &'static str)>,
    /// The top-ups of credit that a chargeback can take back.
    payments: Vec<i64>,
    /// The amounts that a refund can reverse, by member. No use falls below 0, so a larger one would not count in full.
    bills: BTreeMap<&'static str, Vec<u64>>,
    /// The members with caps, and `None` once there is a billing day. Terms have no id, so the late copy of one would
    /// undo a second.
    terms: BTreeSet<Option<&'static str>>,
    /// For each call that may straggle, the request that takes its grant back.
    cancels: Vec<Value>,
}

/// Takes steps until it is time for the statements, and reads those.
pub(super) async fn run(shop: Rc<Shop>, tenant: &'static str, mix: Mix) {
    let mut customer = Customer {
        shop: shop.clone(),
        tenant,
        is_routed: mix.upstreams,
        serial: 0,
        lacks: None,
        payments: Vec::new(),
        bills: BTreeMap::new(),
        terms: BTreeSet::new(),
        cancels: Vec::new(),
    };
    while now_us() < micros(LAST_STEP) {
        let step = customer.step().await;
        shop.record()
            .customers
            .entry(tenant)
            .or_default()
            .steps
            .push(step);
        shop.pause_ms(200..900).await;
    }
    for cancel in &customer.cancels {
        shop.deliver(CANCEL, Some(cancel)).await;
    }
    let mut statements = BTreeMap::new();
    for member in MEMBERS {
        statements.insert(member, customer.statement(member).await);
    }
    shop.record()
        .customers
        .entry(tenant)
        .or_default()
        .statements = statements;
}

impl Customer {
    async fn step(&mut self) -> Step {
        let began_us = now_us();
        let [first, second] = MEMBERS;
        let any = if self.shop.draw(0..2) == 0 {
            first
        } else {
            second
        };
        let (member, change) = match self.lacks.take() {
            Some((limit, member)) if self.shop.draw(0..4) > 0 => (member, Some(self.top_up(limit))),
            Some(_) | None => (any, self.draw_change(any)),
        };
        let event = match change {
            Some(event) => event,
            None => Event::Call(self.call(member).await),
        };
        if let Some((path, body)) = self.request_for(member, event) {
            self.shop.change(path, body).await;
        }
        if let Event::Charge(amount)
        | Event::Call(CreditCall {
            billed: Some(amount),
            ..
        }) = event
        {
            self.bills.entry(member).or_default().push(amount);
        }
        Step {
            began_us,
            member,
            event,
        }
    }

    fn top_up(&mut self, limit: &'static str) -> Event {
        let amount = self.shop.draw(TOP_UP).cast_signed();
        if limit == CREDIT.name {
            self.payments.push(amount);
        }
        Event::Add(limit, amount)
    }

    /// `None` for a call.
    fn draw_change(&mut self, member: &'static str) -> Option<Event> {
        match self.shop.draw(0..16) {
            0 => Some(self.top_up(CREDIT.name)),
            1 => Some(Event::Add(CREDIT.name, -self.payments.pop()?)),
            2 => Some(Event::Charge(self.shop.draw(500..5_000))),
            3 => Some(Event::Refund(self.bills.get_mut(member)?.pop()?)),
            4 => (self.terms.insert(Some(member)))
                .then(|| Event::MemberCap(self.shop.draw(MEMBER_CAP))),
            5 => (self.terms.insert(None)).then(|| Event::BillingDay(self.shop.draw(1..32))),
            _ => None,
        }
    }

    /// The path and the body of a change; `None` for a call.
    fn request_for(&mut self, member: &str, event: Event) -> Option<(&'static str, Value)> {
        let (path, field, value) = match event {
            Event::Call(_) => return None,
            Event::Add(limit, amount) => (ADJUST, "add", json!({limit: amount})),
            Event::Charge(amount) => (ADJUST, "charge", json!(amount)),
            Event::Refund(amount) => (ADJUST, "refund", json!(amount)),
            Event::MemberCap(cap) => {
                let own = json!([{"limit": MEMBER.name, "value": member, "cap": cap}]);
                (UPDATE, "value_caps", own)
            }
            Event::BillingDay(day) => (UPDATE, "billing_day", json!(day)),
        };
        let mut body = json!({"target": TARGET, "tenant": self.tenant, field: value});
        if path == ADJUST {
            (body["id"], body["labels"]) = (json!(self.new_id()), labels(member));
        }
        Some((path, body))
    }

    fn new_id(&mut self) -> String {
        self.serial += 1;
        format!("{}-{}", self.tenant, self.serial)
    }

    /// Asks until there is a decision. The provider serves a call that is admitted, and its release is repeated until
    /// a node acknowledges it.
    async fn call(&mut self, member: &'static str) -> CreditCall {
        let (began_us, tokens_max) = (now_us(), self.shop.draw(TOKENS_MAX));
        let id = self.new_id();
        let mut name = json!({"target": TARGET, "tenant": self.tenant, "id": id, "attempt": "1"});
        let mut ask = name.clone();
        // With no lower bound, the whole charge of a straggler is a reservation, which no threshold counts.
        ask["cost"] = json!({"requests": 1, "tokens": 0});
        ask["cost_max"] = json!({"tokens": tokens_max});
        (ask["labels"], ask["failover"]) = (labels(member), json!(true));
        let mut listed: &[&str] = &[];
        if self.is_routed {
            let [usual, dear] = UPSTREAM_LISTS;
            listed = if self.shop.draw(0..3) == 0 {
                dear
            } else {
                usual
            };
            ask["upstreams"] = json!(listed);
        }
        let mut sequence = 0_u64;
        let (status, answer) = loop {
            sequence += 1;
            ask["sequence"] = json!(sequence);
            let answer = self.shop.send(ADMIT, Some(&ask)).await;
            match answer.filter(|(status, body)| *status == 200 || body["reason"] == "QUEUE_FULL") {
                Some(decision) => break decision,
                None => self.shop.pause_ms(RETRY_MS).await,
            }
        };
        let mut call = CreditCall {
            reserved: tokens_max * token_price(listed.first().copied()),
            billed: None,
            is_spent: answer["spent"] == true,
            may_straggle: sequence > 1 || now_us() - began_us > PROMPT_US,
        };
        if call.may_straggle {
            name["sequence"] = json!(sequence);
            self.cancels.push(name);
        }
        if status == 200 {
            let tokens = self.shop.draw(300..tokens_max + 1);
            let release =
                json!({"grant": answer["grant"], "actual": {"requests": 1, "tokens": tokens}});
            self.shop.deliver(RELEASE, Some(&release)).await;
            call.billed = Some(tokens * token_price(answer["upstream"].as_str()));
        } else {
            let limit = BUDGETS.into_iter().find(|it| answer["limit"] == it.name);
            self.lacks = limit.map(|it| (it.name, member));
        }
        call
    }

    async fn statement(&self, member: &str) -> Statement {
        let (shop, tenant) = (&self.shop, self.tenant);
        let rows = format!("/v1/ledger?target={TARGET}");
        let ledger = shop.deliver(&rows, None).await;
        let limits = format!("/v1/quota?target={TARGET}&tenant={tenant}&labels.{USER}={member}");
        let quota = shop.deliver(&limits, None).await;
        let own =
            items(&ledger["rows"]).filter(|it| it["tenant"] == tenant && it["label"] == member);
        Statement {
            read_us: now_us(),
            limits: items(&quota["limits"]).filter_map(line).collect(),
            booked_pico_usd: own.map(net_pico_usd).sum(),
        }
    }
}

fn labels(member: &str) -> Value {
    json!({"model": MODEL, USER: member})
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn line(limit: &Value) -> Option<(String, Line)> {
    let line = Line {
        cap: limit["cap"].as_u64()?,
        used: limit["used"].as_u64()?,
        resets_in_us: limit["resets_in_us"].as_u64(),
    };
    Some((limit["name"].as_str()?.to_owned(), line))
}

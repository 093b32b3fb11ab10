//! What the service has sent and was told, what its provider has billed, and what its receiver got. Money is in micro-USD,
//! and times are microseconds of simulated time.

use serde_json::Value;
use std::collections::BTreeMap;

/// The service's side of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sales {
    /// By tenant.
    pub customers: BTreeMap<&'static str, History>,
    /// How often a node has answered `applied`, by the id of the adjustment.
    pub applied: BTreeMap<String, u32>,
    /// Every request that has reached the receiver, in order.
    pub notices: Vec<Received>,
}

/// All that one customer has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Each was acknowledged before the next began.
    pub steps: Vec<Step>,
    /// By member. Empty if a step or a read was never answered.
    pub statements: BTreeMap<&'static str, Statement>,
}

/// One thing that a customer has done, or that was done to its accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// When its first request was sent.
    pub began_us: u64,
    /// The member whom its requests name.
    pub member: &'static str,
    /// What it was.
    pub event: Event,
}

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A call.
    Call(CreditCall),
    /// A top-up of the limit with this name, or a chargeback if it is negative.
    Add(&'static str, i64),
    /// A charge without a call.
    Charge(u64),
    /// The refund of an earlier call or charge.
    Refund(u64),
    /// The member gets a cap of its own.
    MemberCap(u64),
    /// The tenant gets a billing day.
    BillingDay(u64),
}

/// One call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreditCall {
    /// The price of its upper bound.
    pub reserved: u64,
    /// What the provider has billed; `None` if the call was rejected.
    pub billed: Option<u64>,
    /// True if its rejection says that a limit is spent.
    pub is_spent: bool,
    /// True if one of its asks may still be under way, and be decided during a later step.
    pub may_straggle: bool,
}

/// What the cluster says of one member and its tenant, after the last step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// When the quota was read.
    pub read_us: u64,
    /// By the name of the limit.
    pub limits: BTreeMap<String, Line>,
    /// The member's row of the ledger, in pico-USD.
    pub booked_pico_usd: i128,
}

/// One limit in a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line {
    /// With its additions.
    pub cap: u64,
    /// What counts against that.
    pub used: u64,
    /// The time until its window ends, if it does.
    pub resets_in_us: Option<u64>,
}

/// One request to the receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// When it arrived.
    pub at_us: u64,
    /// Its `webhook-id`.
    pub id: String,
    /// Its JSON, or else its text.
    pub body: Value,
    /// False if the receiver has failed to handle it.
    pub is_accepted: bool,
}

impl Sales {
    /// How often each kind of step and of request to the receiver came about.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        let steps = self.customers.values().flat_map(|it| &it.steps);
        let of_steps = steps.map(|step| match step.event {
            Event::Call(CreditCall { billed: None, .. }) => "credit-call-rejected",
            Event::Call(_) => "credit-call-served",
            Event::Add(_, 0..) => "top-up",
            Event::Add(..) => "chargeback",
            Event::Charge(_) => "charge",
            Event::Refund(_) => "refund",
            Event::MemberCap(_) => "member-cap-set",
            Event::BillingDay(_) => "billing-day-set",
        });
        let of_notices = self.notices.iter().map(|it| match it.is_accepted {
            true => "notice-accepted",
            false => "notice-failed",
        });
        let mut counts = BTreeMap::<String, u64>::new();
        for event in of_steps.chain(of_notices) {
            *counts.entry(event.into()).or_default() += 1;
        }
        counts
    }
}

//! Views of what calls are charged, and of the ledger that books their prices.

use crate::{
    DimensionName, EstimateCause, Forecast, LabelValue, Labels, LedgerRow, Micros, Policy,
    PriorityName, Stamp, TenantName,
};

/// One page of a ledger's rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedgerPage {
    /// The rows, in an order that stays the same but means nothing.
    pub rows: Vec<LedgerRow>,
    /// Where the next page begins; `None` if this is the last.
    pub next: Option<u128>,
    /// Number of [takes](crate::TakeLedger) so far.
    pub takes: u64,
}

/// All that a target's ledger has booked under rules that correct bookings. Each number only grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedgerTotals {
    /// The cluster time of the first of these bookings, in microseconds; 0 before it. It tells this ledger from that of an
    /// earlier target with the same name.
    pub began: Micros,
    /// Number of bookings. Each [`Booking`] has the next.
    pub bookings: u64,
    /// Number of calls.
    pub calls: u64,
    /// Prices, in pico-USD.
    pub booked: u128,
    /// The estimates that corrections have reversed, and operators' refunds, in pico-USD.
    pub reversed: u128,
}

/// One entry in a target's ledger, for a call that was admitted or reported under rules that correct bookings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Booking {
    /// The tenant that is charged.
    pub tenant: TenantName,
    /// The value of the priced label; `None` for calls without it.
    pub value: Option<LabelValue>,
    /// The value of the policy's `ledger_label`; `None` for calls without it.
    pub label: Option<LabelValue>,
    /// The calls that were not booked before: 0 in a correction or an adjustment.
    pub calls: u32,
    /// The price, in pico-USD.
    pub booked: u64,
    /// The estimate that this price replaces, or an operator's refund, in pico-USD.
    pub reversed: u64,
    /// Why the price is an estimate, and for how many calls; `None` if it is settled.
    pub estimated: Option<(EstimateCause, u32)>,
    /// In a correction, the time since the call was first booked; else 0.
    pub age: Micros,
    /// The ledger's totals after this booking.
    pub totals: LedgerTotals,
}

/// What a leader needs in order to price the calls of a grant that is live, or whose booking is open.
#[derive(Clone, Copy, Debug)]
pub struct PricingBasis<'a> {
    /// The policy under which the grant was given, or the oldest that is kept.
    pub policy: &'a Policy,
    /// The labels of the call.
    pub labels: &'a Labels,
    /// When the call started, in cluster time.
    pub started: Stamp,
    /// The last time at which it may have run, for all that the cluster has heard. A release can come much later.
    pub ended_by: Stamp,
    /// What one call of the grant is expected to use; `None` for a grant of rules that had no such estimate, which ignore
    /// the leader's price.
    pub forecast: Option<&'a Forecast>,
}

/// The change that an operation makes to an earlier charge, or the whole charge of a reported call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settlement {
    /// The tenant that is charged.
    pub tenant: TenantName,
    /// The priority of the call.
    pub priority: PriorityName,
    /// The call's value of the priced label; `None` without prices or without that label.
    pub priced: Option<LabelValue>,
    /// Units charged so far, in dimensions with any.
    pub charged: Vec<(DimensionName, u64)>,
    /// Change in units, in dimensions that change.
    pub change: Vec<(DimensionName, i64)>,
    /// For a prepaid grant, the calls that no earlier settlement has counted.
    pub prepaid: Option<PrepaidCalls>,
    /// True if the call's price, if it has one, is among the [`Booking`]s. That of a grant from older rules is not.
    pub has_forecast: bool,
}

/// Numbers of calls on a prepaid grant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrepaidCalls {
    /// The calls that have started.
    pub started: u32,
    /// The calls that have ended.
    pub ended: u32,
    /// The calls that have ended with a 429.
    pub throttled: u32,
    /// The calls that have failed in another way.
    pub failed: u32,
    /// The calls that were served and have reported their use.
    pub reported: u32,
}

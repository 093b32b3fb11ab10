//! What each call costs, and what the ledger must therefore have.

use super::{Charge, Entered, Register, require};
use crate::judge::Check;
use crate::workload::record::{Record, Request};
use std::collections::BTreeMap;
use weir_admission::{
    DimensionName, LabelValue, LedgerPage, LedgerRow, Policy, Report, TakeLedger, TakeOutcome,
};

/// Calls, and their settled and estimated prices in pico-USD, by tenant and priced value.
type Sums<'a> = BTreeMap<(Option<&'a str>, Option<&'a str>), [u128; 3]>;

/// The simulated time at which a raw caller first sent a report, by id and attempt. No other caller meets a change of prices.
pub(super) struct FirstReports<'a>(BTreeMap<(&'a [u8], u64), u64>);

impl<'a> FirstReports<'a> {
    pub(super) fn of(record: &'a Record) -> FirstReports<'a> {
        let mut first = BTreeMap::new();
        for exchange in &record.exchanges {
            if let Request::Report(call) = &exchange.request {
                let attempt = (call.admission_id.as_bytes(), call.attempt);
                first.entry(attempt).or_insert(exchange.sent.at_us);
            }
        }
        FirstReports(first)
    }

    fn sent_us(&self, report: &Report) -> Option<u64> {
        let attempt = (&*report.admission_id, report.attempt);
        self.0.get(&attempt).copied()
    }
}

/// What a call costs.
#[derive(Clone, Copy, Default)]
pub(super) struct Price {
    pub(super) pico_usd: u64,
    is_estimate: bool,
}

impl Price {
    pub(super) fn micro_usd(self) -> u64 {
        self.pico_usd.div_ceil(1_000_000)
    }
}

impl<'a> Charge<'a> {
    fn priced_value(&self) -> Option<&'a str> {
        self.caller.value(self.policy.prices.keys().next()?)
    }

    /// The price of a use, in which the upper bound stands for what is unknown; `None` without prices.
    pub(super) fn price_of(&self, used: impl Fn(&DimensionName) -> Option<u64>) -> Option<Price> {
        self.price_under(self.priced_by, used)
    }

    fn price_under(
        &self,
        policy: &Policy,
        used: impl Fn(&DimensionName) -> Option<u64>,
    ) -> Option<Price> {
        let by_value = policy.prices.values().next()?;
        let own = self.priced_value().and_then(|value| by_value.get(value));
        // The entry for all other models is a guess, unless it is the only one.
        let is_guess = own.is_none() && by_value.len() > 1 && self.rules.tells_estimates_apart();
        let mut price = Price {
            pico_usd: 0,
            is_estimate: is_guess,
        };
        for (dimension, each) in own.or(by_value.get(LabelValue::OTHERS))? {
            let units =
                (used(dimension).or(self.cost_max.get(dimension))).or(self.cost.get(dimension));
            price.pico_usd += each * units.unwrap_or(0);
            price.is_estimate |= used(dimension).is_none();
        }
        Some(price)
    }

    /// What must be booked; `None` unless the provider has served the call. From version 5, the rules estimate an unknown use
    /// as they like, between its bounds.
    pub(super) fn price(&self) -> Option<Price> {
        let actual = self.actual?;
        let mut price = self.price_of(|dimension| actual.get(dimension))?;
        if let Some(booked) = self.booked.filter(|_| self.rules.tells_estimates_apart()) {
            let least = self.price_of(|it| actual.get(it).or(self.cost.get(it)))?;
            price.pico_usd = booked.max(least.pico_usd).min(price.pico_usd);
        }
        Some(price)
    }

    /// True if a release of this ended grant may name that price.
    pub(super) fn may_cost(&self, named: Option<u64>) -> bool {
        named.unwrap_or(0) == self.price().unwrap_or_default().pico_usd
    }
}

impl<'a> Register<'a> {
    /// The earlier policy that has priced a report, if any may have. The leader prices a report when it arrives, so a change
    /// that is not yet applied can precede it in the log. A policy that was replaced before the call was reported is never right.
    pub(super) fn overtaken_policy(
        &self,
        charge: &Charge<'a>,
        report: &Report,
        first_reports: &FirstReports<'_>,
    ) -> Option<&'a Policy> {
        let (sent_us, named) = (first_reports.sent_us(report)?, report.billing.price?);
        self.replaced.iter().find_map(|&(policy, until_us)| {
            let price = charge.price_under(policy, |it| report.actual.get(it))?;
            (sent_us <= until_us && price.pico_usd == named).then_some(policy)
        })
    }

    /// The accountant takes only rows that it has read, so the next number must succeed.
    pub(super) fn take(&mut self, take: &'a TakeLedger, outcome: TakeOutcome) -> Entered {
        let takes = self.takes.len() as u64;
        let due = if take.number == takes + 1 {
            TakeOutcome::Taken
        } else if self.takes.last() == Some(&take) {
            TakeOutcome::Already
        } else {
            TakeOutcome::Conflict { takes }
        };
        if outcome == TakeOutcome::Taken {
            self.takes.push(take);
        }
        require(
            outcome == due,
            Check::LedgerAddsUp,
            "a take does not count exactly once",
        )
    }

    /// Compares a ledger and all takes with the prices of the calls.
    pub(super) fn audit_ledger(&self, ledger: &LedgerPage) -> Option<String> {
        let (mut booked, mut due) = (Sums::new(), Sums::new());
        let taken = self.takes.iter().flat_map(|take| &take.rows);
        for row @ LedgerRow { tenant, value, .. } in ledger.rows.iter().chain(taken) {
            let tenant = tenant.as_ref().map(|it| it.as_str());
            let sums = booked.entry((tenant, value.as_ref().map(|it| it.as_str())));
            add(
                sums.or_default(),
                [row.calls.into(), row.settled, row.estimated],
            );
        }
        for charge in self.charges.values() {
            let Some(price) = charge.price() else {
                continue;
            };
            let sums = due.entry((Some(charge.caller.tenant.as_str()), charge.priced_value()));
            let pico_usd = price.pico_usd.into();
            let call = if price.is_estimate {
                [1, 0, pico_usd]
            } else {
                [1, pico_usd, 0]
            };
            add(sums.or_default(), call);
        }
        let differs = |key: &&_| booked.get(*key) != due.get(*key);
        let key = due.keys().chain(booked.keys()).find(differs)?;
        let (booked, due) = (booked.get(key), due.get(key));
        Some(format!(
            "has booked {booked:?} for {key:?}, but the calls add up to {due:?}"
        ))
    }
}

fn add(sums: &mut [u128; 3], more: [u128; 3]) {
    sums.iter_mut()
        .zip(more)
        .for_each(|(sum, more)| *sum += more);
}

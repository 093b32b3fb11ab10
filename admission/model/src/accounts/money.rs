//! Prices, and the ledger as the list of all that was booked and taken.

use super::{Auditor, Caller, Verdict, same};
use std::collections::BTreeMap;
use weir_admission::{
    Amounts, CallOutcome, DimensionName, GrantId, LabelValue, Labels, LedgerRow, Release,
    ReleaseOutcome, Released, Report, ReportOutcome, TakeLedger, TakeOutcome, TenantName,
};

pub(super) const MICRO_USD: &str = "micro_usd";

/// The prices of one call, in pico-USD for each unit.
#[derive(Clone)]
pub(super) struct Prices {
    pub(super) value: Option<LabelValue>,
    each: BTreeMap<DimensionName, u64>,
}

impl Prices {
    pub(super) fn of(&self, units: impl Fn(&DimensionName) -> Option<u64>) -> u64 {
        self.each
            .iter()
            .map(|(dimension, price)| price * units(dimension).unwrap_or(0))
            .sum()
    }

    pub(super) fn are_zero(&self) -> bool {
        self.each.values().all(|price| *price == 0)
    }
}

/// The same use, but with this price in pico-USD, if any.
fn with_price(used: &Amounts, price: Option<u64>) -> Amounts {
    let mut units: BTreeMap<_, _> = used
        .iter()
        .map(|(name, units)| (name.clone(), units))
        .collect();
    units.extend(price.map(|price| {
        (
            DimensionName::new(MICRO_USD).unwrap(),
            price.div_ceil(1_000_000),
        )
    }));
    Amounts::new(units.into_iter().collect()).unwrap()
}

impl Auditor {
    pub(super) fn prices_of(&self, labels: &Labels) -> Option<Prices> {
        let (label, by_value) = self.policy.prices.iter().next()?;
        let value = labels.get(label).cloned();
        let each = value
            .as_ref()
            .and_then(|value| by_value.get(value))
            .or(by_value.get("*"))?;
        Some(Prices {
            value,
            each: each.clone(),
        })
    }

    fn book(
        &mut self,
        tenant: &TenantName,
        prices: &Prices,
        (calls, price): (u32, u64),
        is_estimate: bool,
    ) {
        self.booked.push(LedgerRow {
            tenant: Some(tenant.clone()),
            value: prices.value.clone(),
            calls: calls.max(1).into(),
            settled: if is_estimate { 0 } else { price.into() },
            estimated: if is_estimate { price.into() } else { 0 },
        });
    }

    /// Books a grant that has used this, or has expired.
    fn book_grant(&mut self, id: GrantId, actual: Option<&Amounts>) -> Option<u64> {
        let grant = self.grants.get_mut(&id).unwrap();
        let (prices, tenant) = (grant.prices.clone()?, grant.caller.tenant.clone());
        let told = |dimension: &DimensionName| actual.and_then(|actual| actual.get(dimension));
        let price = prices.of(|dimension| told(dimension).or(grant.charged.get(dimension)));
        let is_estimate = actual.is_none() || price != prices.of(told);
        grant.price = Some(price);
        let calls = grant.calls;
        self.book(&tenant, &prices, (calls, price), is_estimate);
        Some(price)
    }

    pub(super) fn expire(&mut self, id: GrantId) {
        if let Some(steps) = self.grants[&id].steps.clone() {
            return self.expire_rest(id, &steps);
        }
        self.book_grant(id, None);
        self.end(id, Some(&Amounts::default()));
    }

    fn served(&mut self, id: GrantId, actual: &Amounts) {
        if self.grants[&id].calls > 0 {
            return self.end_all(id, CallOutcome::Ok, actual);
        }
        let price = self.book_grant(id, Some(actual));
        self.end(id, Some(&with_price(actual, price)));
    }

    pub(super) fn release(&mut self, release: &Release, told: Released) -> Verdict {
        let id = release.grant;
        if let CallOutcome::Throttled { retry_after } = release.outcome {
            self.held_until = self.held_until.max(self.now + retry_after);
        }
        let Some(grant) = self.grants.get_mut(&id) else {
            return same("the answer", told, ReleaseOutcome::Unknown.into());
        };
        if let Some(step) = release.prepaid.as_ref().filter(|_| grant.expires.is_some()) {
            return self.step(release, step, told);
        }
        same(
            "that it is live",
            told.outcome == ReleaseOutcome::Applied,
            grant.expires.is_some(),
        )?;
        match (told.outcome, release.outcome) {
            (ReleaseOutcome::Unknown, _) => return same("the price", told.price, None),
            (ReleaseOutcome::Already | ReleaseOutcome::Expired, _) => {}
            (ReleaseOutcome::Applied, outcome) if grant.calls > 0 => {
                self.end_all(id, outcome, &release.actual)
            }
            (ReleaseOutcome::Applied, CallOutcome::Ok | CallOutcome::Failed) => {
                self.served(id, &release.actual)
            }
            (ReleaseOutcome::Applied, CallOutcome::Throttled { .. } | CallOutcome::NotSent) => {
                grant.price = grant.prices.as_ref().map(|_| 0);
                let counts = release.outcome != CallOutcome::NotSent && self.policy.rejected_counts;
                let used = with_price(&Amounts::default(), grant.price);
                self.end(id, counts.then_some(&used));
            }
        }
        same("the price", told.price, self.grants[&id].price)
    }

    pub(super) fn report(&mut self, report: &Report, told: ReportOutcome) {
        let call = (report.tenant.clone(), report.admission_id.clone());
        match (told, self.live_grant(&call, report.attempt)) {
            (ReportOutcome::Settled, Some(id)) => return self.served(id, &report.actual),
            (ReportOutcome::Settled | ReportOutcome::Already, _) => return,
            (ReportOutcome::Charged, _) => {}
        }
        let price = |prices: &Prices| prices.of(|dimension| report.actual.get(dimension));
        let all = self.policy.prices.iter().flat_map(|(label, by_value)| {
            by_value.values().map(|each| Prices {
                value: report.labels.get(label).cloned(),
                each: each.clone(),
            })
        });
        let prices = self.prices_of(&report.labels).or(all.max_by_key(price));
        if let Some(prices) = &prices {
            self.book(&report.tenant, prices, (1, price(prices)), false);
        }
        let caller = Caller {
            tenant: report.tenant.clone(),
            priority: report.priority.clone(),
            labels: report.labels.clone(),
        };
        let used = with_price(&report.actual, prices.as_ref().map(price));
        self.count(&caller, None, self.now.saturating_sub(report.age), &used);
    }

    /// The rows of the ledger, by tenant and value.
    pub fn ledger(&self) -> Vec<LedgerRow> {
        let mut rows = BTreeMap::new();
        for call in &self.booked {
            let empty = LedgerRow {
                calls: 0,
                settled: 0,
                estimated: 0,
                ..call.clone()
            };
            let row = rows.entry((&call.tenant, &call.value)).or_insert(empty);
            (row.calls, row.settled, row.estimated) = (
                row.calls + call.calls,
                row.settled + call.settled,
                row.estimated + call.estimated,
            );
        }
        for taken in self.takes.iter().flatten() {
            let row = rows.get_mut(&(&taken.tenant, &taken.value)).unwrap();
            (row.calls, row.settled, row.estimated) = (
                row.calls - taken.calls,
                row.settled - taken.settled,
                row.estimated - taken.estimated,
            );
        }
        rows.into_values()
            .filter(|row| row.calls > 0 || row.settled + row.estimated > 0)
            .collect()
    }

    pub(super) fn take(&mut self, take: &TakeLedger) -> TakeOutcome {
        let (takes, ledger) = (self.takes.len() as u64, self.ledger());
        let is_there = |taken: &LedgerRow| {
            let mut rows = ledger
                .iter()
                .filter(|row| (&row.tenant, &row.value) == (&taken.tenant, &taken.value));
            rows.any(|row| {
                row.calls >= taken.calls
                    && row.settled >= taken.settled
                    && row.estimated >= taken.estimated
            })
        };
        if take.number == takes && self.takes.last() == Some(&take.rows) {
            TakeOutcome::Already
        } else if take.number == takes + 1 && take.rows.iter().all(is_there) {
            self.takes.push(take.rows.clone());
            TakeOutcome::Taken
        } else {
            TakeOutcome::Conflict { takes }
        }
    }
}

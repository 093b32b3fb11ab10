//! All reports that a node has not sent: their bounds, and what its file lacks of them.
//!
//! Each bound has a reserve for the tenants that hold little, as the rules' tables have, so that one tenant cannot make the calls
//! of all others go unbilled.

use super::file::{Unsent, withhold_error};
use crate::limits::{UNREPORTED_BYTES_MAX, UNREPORTED_MAX, UNREPORTED_RESPONSE_BYTES_MAX};
use prometheus_client::metrics::gauge::Gauge;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Notify;
use weir_admission::limits::{RESERVE_PART, SMALL_HOLDER_PART};

/// A report that was added under a number, or with `None` removed.
pub(super) type Change = (u64, Option<Arc<Unsent>>);

/// The reports of all shards. Its lock is taken after that of a queue.
#[derive(Default)]
pub(in crate::delegate) struct Backlog {
    reports: BTreeMap<u64, Arc<Unsent>>,
    last_number: u64,
    /// The size of all reports, and of the parts of their responses that can be left out.
    bytes: usize,
    response_bytes: usize,
    /// The size of each tenant's reports.
    by_tenant: BTreeMap<String, usize>,
    /// The numbers that were added or removed since the changes were last taken.
    changed: BTreeSet<u64>,
    /// Notified at each change.
    pub(super) news: Arc<Notify>,
    unreported: Gauge,
}

impl Backlog {
    /// A backlog that shows its length in this metric.
    pub(in crate::delegate) fn new(unreported: Gauge) -> Backlog {
        Backlog {
            unreported,
            ..Backlog::default()
        }
    }

    /// Adds a report, and returns it with its number; `None` if there is no room. If only its response has none, the report
    /// loses its usage, and the call is booked at an estimate.
    pub(super) fn add(&mut self, mut unsent: Unsent) -> Option<(u64, Arc<Unsent>)> {
        let held = self
            .by_tenant
            .get(&unsent.call.tenant)
            .copied()
            .unwrap_or(0);
        let has_reserve = held < UNREPORTED_BYTES_MAX / SMALL_HOLDER_PART;
        let most = |bound: usize| bound + usize::from(has_reserve) * (bound / RESERVE_PART);
        if self.response_bytes + response_bytes(&unsent) > most(UNREPORTED_RESPONSE_BYTES_MAX)
            && let Some(response) = &mut unsent.call.response
        {
            (response.usage, response.headers) = Default::default();
            withhold_error(response);
        }
        let bytes = self.bytes + unsent.encoded_len();
        if self.reports.len() >= most(UNREPORTED_MAX) || bytes > most(UNREPORTED_BYTES_MAX) {
            return None;
        }
        self.bytes = bytes;
        self.by_tenant
            .insert(unsent.call.tenant.clone(), held + unsent.encoded_len());
        self.response_bytes += response_bytes(&unsent);
        self.last_number += 1;
        let unsent = Arc::new(unsent);
        self.reports.insert(self.last_number, unsent.clone());
        self.changed.insert(self.last_number);
        self.unreported.inc();
        self.news.notify_one();
        Some((self.last_number, unsent))
    }

    pub(super) fn remove(&mut self, number: u64) {
        let Some(unsent) = self.reports.remove(&number) else {
            return;
        };
        self.bytes -= unsent.encoded_len();
        if let Some((tenant, held)) = self.by_tenant.remove_entry(&unsent.call.tenant)
            && held > unsent.encoded_len()
        {
            self.by_tenant.insert(tenant, held - unsent.encoded_len());
        }
        self.response_bytes -= response_bytes(&unsent);
        // The file need never hear of a report that has come and gone.
        if !self.changed.remove(&number) {
            self.changed.insert(number);
        }
        self.unreported.dec();
        self.news.notify_one();
    }

    /// The size of all reports; 0 only if there is none.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The changes since they were last taken. Additions come first, so that a write which is torn loses no call whose
    /// report was replaced.
    pub(super) fn take_changes(&mut self) -> Vec<Change> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        let mut changes = Vec::from_iter(changed.map(|it| (it, self.reports.get(&it).cloned())));
        changes.sort_by_key(|(_, added)| added.is_none());
        changes
    }

    /// Like [`Backlog::take_changes`], for a file that begins empty.
    pub(super) fn take_all(&mut self) -> Vec<Change> {
        self.changed.clear();
        let all = self.reports.iter();
        all.map(|(number, it)| (*number, Some(it.clone())))
            .collect()
    }
}

fn response_bytes(unsent: &Unsent) -> usize {
    unsent.call.response.as_ref().map_or(0, |it| {
        let headers = it.headers.iter().map(|(name, it)| name.len() + it.len());
        it.usage.len() + it.error.len() + headers.sum::<usize>()
    })
}

#[cfg(test)]
mod tests {
    use super::super::file::tests::report;
    use super::*;

    #[test]
    fn beyond_their_bound_responses_lose_their_usage_but_keep_their_status() {
        let (mut backlog, mut large) = (Backlog::default(), report(1));
        let response = large.call.response.as_mut().unwrap();
        (response.usage, response.headers) = ("9".repeat(8192), BTreeMap::new());
        let add = |backlog: &mut Backlog| {
            let (_, kept) = backlog.add(large.clone()).unwrap();
            let response = kept.call.response.as_ref().unwrap();
            (response.status, response.usage.len())
        };
        for _report in 0..UNREPORTED_RESPONSE_BYTES_MAX / 8192 {
            assert_eq!(add(&mut backlog), (200, 8192));
        }
        assert_eq!(add(&mut backlog), (200, 0));
        backlog.remove(1);
        assert_eq!(add(&mut backlog), (200, 8192));
    }

    #[test]
    fn a_tenant_that_has_131_072_reports_gets_no_more() {
        let (mut backlog, mut small) = (Backlog::default(), Unsent::default());
        small.call.tenant = "t".repeat(16);
        let kept = (0..131_073).filter_map(|_| backlog.add(small.clone()));
        assert_eq!(kept.count(), 131_072);
    }

    #[test]
    fn large_reports_are_bounded_by_their_size() {
        let (mut backlog, mut large) = (Backlog::default(), Unsent::default());
        large.call.tenant = "t".repeat(UNREPORTED_BYTES_MAX / 8 - 100);
        let kept = (0..9).filter_map(|_| backlog.add(large.clone())).count();
        assert_eq!((kept, backlog.unreported.get()), (8, 8));
        let mut other = report(1);
        other.call.admission_id = "i".repeat(4096);
        assert!(
            backlog.add(other).is_some(),
            "another tenant has the reserve"
        );
        (1..=9).for_each(|number| backlog.remove(number));
        assert!(backlog.by_tenant.is_empty());
    }
}

//! The reports that wait for one shard, in the order in which they are sent.

use super::backlog::Backlog;
use super::file::Unsent;
use crate::delegate::micros;
use crate::delegate::seal::Ungated;
use crate::limits::REPORT_REQUEST_BYTES_MAX;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use weir_proto::call::UngatedCall;
use weir_proto::limits::REPORT_CALLS_MAX;
use weir_proto::v1;

/// How much a report knows of its call. One that knows more corrects those below it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Ended,
    /// The call has started work that ends later, and is released again then.
    Background,
    Running,
}

impl Stage {
    fn of(call: &v1::UngatedCall) -> Stage {
        if call.running {
            Stage::Running
        } else if call.response.as_ref().is_some_and(|it| it.background) {
            Stage::Background
        } else {
            Stage::Ended
        }
    }
}

/// Sorts the calls that can share a request together. Those that run come last, which gives them the most time to be released.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ReportKey {
    stage: Stage,
    owner: String,
    target: String,
    attempt: u64,
}

impl ReportKey {
    fn new(stage: Stage, owner: &str, call: &v1::UngatedCall) -> ReportKey {
        ReportKey {
            stage,
            owner: owner.to_owned(),
            target: call.target.clone(),
            attempt: call.attempt,
        }
    }
}

struct Entry {
    /// The report's number in the backlog.
    number: u64,
    unsent: Arc<Unsent>,
    /// True if a request with this report and others was refused, which any of them may have caused.
    goes_alone: bool,
}

/// The calls of one shard that are still to be reported.
#[derive(Default)]
pub(in crate::delegate) struct Queue {
    entries: BTreeMap<ReportKey, Entry>,
    /// The reports of the request that is on its way.
    in_flight: BTreeSet<ReportKey>,
    /// True while a task reports these calls.
    pub(super) is_served: bool,
}

impl Queue {
    /// True if the final report of this attempt waits here.
    pub(super) fn has_ended(&self, ungated: &Ungated) -> bool {
        self.has(Stage::Ended, ungated)
    }

    /// True if the report of any release of this attempt waits here.
    pub(in crate::delegate) fn was_released(&self, ungated: &Ungated) -> bool {
        self.has(Stage::Ended, ungated) || self.has(Stage::Background, ungated)
    }

    fn has(&self, stage: Stage, ungated: &Ungated) -> bool {
        let key = ReportKey::new(stage, &ungated.owner, &ungated.call);
        self.entries.contains_key(&key)
    }

    /// Adds a report, unless one of its kind waits for the same attempt. False if there is no room.
    pub(super) fn insert(&mut self, unsent: Unsent, backlog: &mut Backlog) -> bool {
        let key = ReportKey::new(Stage::of(&unsent.call), &unsent.owner, &unsent.call);
        if self.entries.contains_key(&key) {
            return true;
        }
        let entry = backlog.add(unsent).map(|(number, unsent)| Entry {
            number,
            unsent,
            goes_alone: false,
        });
        entry.map(|it| self.entries.insert(key, it)).is_some()
    }

    /// Removes the report which says that an attempt runs. False if that is not here, or on its way.
    pub(super) fn remove_running(&mut self, ungated: &Ungated, backlog: &mut Backlog) -> bool {
        let key = ReportKey::new(Stage::Running, &ungated.owner, &ungated.call);
        !self.in_flight.contains(&key) && self.remove(&key, backlog)
    }

    fn remove(&mut self, key: &ReportKey, backlog: &mut Backlog) -> bool {
        let removed = self.entries.remove(key);
        removed.map(|it| backlog.remove(it.number)).is_some()
    }

    /// The calls for the next request at `wall` since 1970, and the principal that sends them. They are on their way until
    /// the request lands or is to be repeated.
    pub(super) fn next(&mut self, wall: Duration) -> Option<(String, Vec<UngatedCall>)> {
        let (first_key, first) = self.entries.first_key_value()?;
        let most = if first.goes_alone {
            1
        } else {
            REPORT_CALLS_MAX
        };
        let alike = self.entries.iter().take(most).take_while(|(key, _)| {
            (&key.owner, &key.target) == (&first_key.owner, &first_key.target)
        });
        let (mut calls, mut bytes) = (Vec::new(), 0);
        for (key, entry) in alike.filter(|(_, it)| it.unsent.sender == first.unsent.sender) {
            bytes += entry.unsent.encoded_len();
            if bytes > REPORT_REQUEST_BYTES_MAX && !calls.is_empty() {
                break;
            }
            calls.push(aged(&entry.unsent.call, entry.unsent.at_us, wall));
            self.in_flight.insert(key.clone());
        }
        Some((first.unsent.sender.clone(), calls))
    }

    /// Ends the request that is on its way, and keeps its reports.
    pub(super) fn retry(&mut self) {
        self.in_flight.clear();
    }

    /// Like [`Queue::retry`], and each report is then sent by itself.
    pub(super) fn retry_singly(&mut self) {
        for key in &std::mem::take(&mut self.in_flight) {
            if let Some(entry) = self.entries.get_mut(key) {
                entry.goes_alone = true;
            }
        }
    }

    /// Ends the request that is on its way, and removes its reports.
    pub(super) fn land(&mut self, backlog: &mut Backlog) {
        for key in &std::mem::take(&mut self.in_flight) {
            self.remove(key, backlog);
        }
    }
}

/// The report, at `wall`, of a call that was sent at `at_us`. Both are times since 1970.
pub(super) fn aged(call: &v1::UngatedCall, at_us: u64, wall: Duration) -> UngatedCall {
    let mut call = UngatedCall::from(call.clone());
    call.age_us = micros(wall).saturating_sub(at_us);
    call
}

#[cfg(test)]
mod tests {
    use super::super::file::tests::report;
    use super::*;

    fn queue_of(reports: impl IntoIterator<Item = Unsent>) -> (Queue, Backlog) {
        let (mut queue, mut backlog) = (Queue::default(), Backlog::default());
        for unsent in reports {
            assert!(queue.insert(unsent, &mut backlog));
        }
        (queue, backlog)
    }

    fn next(queue: &mut Queue) -> Vec<u64> {
        let (_, calls) = queue.next(Duration::ZERO).unwrap_or_default();
        calls.iter().map(|it| it.attempt).collect()
    }

    #[test]
    fn a_report_stays_while_it_is_on_its_way() {
        let (mut queue, mut backlog) = queue_of([2, 3, 4].map(report));
        let Unsent { call, owner, .. } = report(2);
        let running = Ungated {
            call,
            owner,
            at_us: 0,
        };
        assert_eq!(next(&mut queue), [3, 2, 4]);
        assert!(!queue.remove_running(&running, &mut backlog));
        queue.retry();
        assert!(queue.remove_running(&running, &mut backlog));
        assert_eq!(next(&mut queue), [3, 4]);
        queue.land(&mut backlog);
        assert_eq!((next(&mut queue), backlog.bytes()), (vec![], 0));
    }

    #[test]
    fn the_reports_of_a_refused_request_go_one_by_one() {
        let (mut queue, mut backlog) = queue_of([1, 3].map(report));
        assert_eq!(next(&mut queue), [1, 3]);
        queue.retry_singly();
        for attempt in [1, 3] {
            queue.land(&mut backlog);
            assert_eq!(next(&mut queue), [attempt]);
        }
    }

    #[test]
    fn a_request_has_one_sender_and_a_bounded_size() {
        let mut reports = [1, 3, 5, 7].map(report);
        for unsent in &mut reports {
            let response = unsent.call.response.as_mut().unwrap();
            response.usage = "9".repeat(REPORT_REQUEST_BYTES_MAX * 2 / 5);
        }
        reports[1].sender = "other".into();
        assert_eq!(next(&mut queue_of(reports).0), [1, 5]);
    }
}

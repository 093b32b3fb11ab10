//! Warns of targets whose grants often reach their callers too late to be used, and says why.

use crate::limits::{LATE_CHECK_EVERY, LATE_GRANTS_MIN, LATE_PERCENT_MAX, LATE_WARNINGS_MAX};
use crate::shards::Shards;
use futures::future::join_all;
use std::collections::BTreeMap;
use weir_admission::{Micros, Policy, PriorityUse, TargetName, TargetView};
use weir_policy::write_span;
use weir_raft::{Group, NodeId};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::late_grants";

/// Watches the shards that this node leads, until their groups end.
pub(crate) async fn watch(shards: Shards) {
    let own = shards.identity().node;
    join_all(shards.groups().all().map(|group| watch_shard(group, own))).await;
}

async fn watch_shard(group: &Group, own: NodeId) {
    let mut leadership = group.leadership();
    while leadership
        .wait_for(|now| now.leader == Some(own))
        .await
        .is_ok()
    {
        // The counters are replicated: what they show now was for earlier leaders to report.
        let mut before = read(group).await;
        loop {
            tokio::time::sleep(LATE_CHECK_EVERY).await;
            let Some(now) = read(group).await else { break };
            if let Some(before) = &before {
                for warning in warnings(before, &now) {
                    tracing::warn!(target: LOG, "{warning}");
                }
            }
            before = Some(now);
        }
    }
}

type Readings = BTreeMap<TargetName, Reading>;

/// All targets of a shard; `None` unless this node leads it.
async fn read(group: &Group) -> Option<Readings> {
    let names = group.read(|state| Vec::from_iter(state.target_names().cloned()));
    let mut readings = Readings::new();
    for name in names.await.ok()? {
        let reading = group.peek(|state| {
            let view = state.borrowed_view(&name, state.now());
            view.map(|view| Reading::of(&view))
        });
        readings.extend(reading.map(|reading| (name, reading)));
        // A shard may have thousands of targets, so decisions go on between two.
        tokio::task::yield_now().await;
    }
    Some(readings)
}

fn warnings(before: &Readings, now: &Readings) -> Vec<String> {
    let warnings = now.iter().filter_map(|(target, reading)| {
        let warning = reading.warning_since(before.get(target).copied().unwrap_or_default())?;
        Some(format!("{target}: {warning}"))
    });
    warnings.take(LATE_WARNINGS_MAX).collect()
}

/// A target's counters over all priorities, and its reply windows; see [`TargetView`].
#[derive(Clone, Copy, Default)]
struct Reading {
    admitted: u64,
    late: u64,
    late_unnamed: u64,
    reply_window: Micros,
    reply_window_max: Micros,
}

impl Reading {
    fn of(view: &TargetView<&Policy>) -> Reading {
        let sum = |count: fn(&PriorityUse) -> u64| {
            view.priorities
                .iter()
                .map(count)
                .fold(0, u64::saturating_add)
        };
        Reading {
            admitted: sum(|priority| priority.admitted),
            late: sum(|priority| priority.late),
            late_unnamed: sum(|priority| priority.late_unnamed),
            reply_window: view.reply_window,
            reply_window_max: view.reply_window_max,
        }
    }

    /// The warning about the grants that came too late since `before`; `None` if few did, or if a counter fell because
    /// a priority was removed.
    fn warning_since(&self, before: Reading) -> Option<String> {
        let late = self.late.checked_sub(before.late)?;
        let unnamed = self.late_unnamed.checked_sub(before.late_unnamed)?;
        // A grant can be replaced in the minute after it was made.
        let admitted = self.admitted.checked_sub(before.admitted)?.max(late);
        let hundredfold = late.saturating_mul(100);
        if late < LATE_GRANTS_MIN || hundredfold <= admitted.saturating_mul(LATE_PERCENT_MAX) {
            return None;
        }
        let cause = if unnamed > late / 2 {
            format!(
                "Their callers wait {} for an answer, the policy's reply window, because they name none: update \
                 these clients, or set reply_window above their round trip.",
                write_span(self.reply_window)
            )
        } else {
            format!(
                "Answers take longer than their callers expect, or than {}, the longest reply window: nodes or \
                 workers are overloaded, or too far apart.",
                write_span(self.reply_window_max)
            )
        };
        let percent = hundredfold / admitted;
        Some(format!(
            "{percent} % of grants came too late to be used. {cause}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readings(targets: usize, [admitted, late, late_unnamed]: [u64; 3]) -> Readings {
        let reading = Reading {
            admitted,
            late,
            late_unnamed,
            reply_window: 12_000,
            reply_window_max: 1_000_000,
        };
        let name = |number| TargetName::new(&format!("a/{number}")).unwrap();
        (0..targets).map(|number| (name(number), reading)).collect()
    }

    #[test]
    fn many_late_grants_since_the_last_check_are_reported_with_their_cause() {
        let before = readings(1, [1000, 500, 500]);
        for (now, share, cause) in [
            ([1100, 537, 530], "a/0: 37 %", "wait 12ms"),
            ([1100, 511, 502], "a/0: 11 %", "than 1s"),
            ([1000, 509, 509], "a/0: 100 %", "wait 12ms"),
        ] {
            let [said] = warnings(&before, &readings(1, now)).try_into().unwrap();
            assert!(said.starts_with(share) && said.contains(cause), "{said}");
        }
        for quiet in [
            [1000, 500, 500],
            [1100, 510, 510],
            [1004, 504, 504],
            [900, 600, 600],
        ] {
            assert_eq!(warnings(&before, &readings(1, quiet)), [""; 0], "{quiet:?}");
        }
    }

    #[test]
    fn new_targets_are_reported_too_up_to_a_bound() {
        let said = warnings(&Readings::new(), &readings(100, [10, 9, 9]));
        assert_eq!(said.len(), LATE_WARNINGS_MAX);
    }
}

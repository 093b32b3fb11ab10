//! The results of the scene: part of the JSON object, a table and a summary in words.

use super::{FOLLOWED, TYPED};
use crate::demo::plan::Plan;
use crate::demo::provider::call_log::{Counts, Second};
use crate::demo::provider::halved;
use crate::demo::report::{percent, right};
use comfy_table::{Table, presets};
use serde::Serialize;
use std::ops::Range;

/// A fleet that has adapted uses at least this percentage of the new limit in every window.
const ADAPTED_USE_PERCENT: u64 = 85;
/// A fleet that has adapted gets a 429 for at most this percentage of its calls in any window.
const ADAPTED_429_PERCENT: u64 = 1;

/// Both fleets of the scene.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Halving {
    /// Seconds from the start until the limit was halved.
    at_s: usize,
    /// The period of the limit.
    window_s: usize,
    /// Calls per window, at first and then.
    limit_before: u64,
    limit_after: u64,
    /// The fleet whose policy has the first caps.
    pub(crate) typed: Adaptation,
    /// The fleet whose policy has no caps.
    pub(crate) followed: Adaptation,
    /// Calls that both sent without a decision.
    ungated_calls: u64,
}

/// What became of one fleet. All shares are from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Adaptation {
    /// Share of the calls that were answered with 429, from the start until the halving.
    pub(crate) share_429_before: f64,
    /// Use of the first limit, from the end of the warm-up until the halving.
    pub(crate) cap_used_before: f64,
    /// Calls answered with 429 from the halving on, and their share.
    pub(crate) calls_429: u64,
    pub(crate) share_429: f64,
    /// Use of the new limit from the halving on, including the time in which earlier calls leave no room.
    pub(crate) cap_used: f64,
    /// Seconds from the halving until calls were served and every later window was as an adapted fleet's; null if the run
    /// ended first.
    pub(crate) adapted_after_s: Option<usize>,
}

/// The seconds of a run, by the provider's clock, and its limits.
struct Timeline {
    warm: usize,
    halving: usize,
    end: usize,
    window: usize,
    limit: u64,
}

impl Timeline {
    fn judge(&self, counts: &Counts) -> Adaptation {
        let total = |seconds: Range<usize>| counts.total(|_| true, seconds);
        let share_429 =
            |it: Second| it.throttled as f64 / (it.accepted + it.throttled).max(1) as f64;
        let used = |seconds: Range<usize>, limit: u64| {
            let allowed = limit as f64 * seconds.len().max(1) as f64 / self.window as f64;
            total(seconds).accepted as f64 / allowed
        };
        let is_adapted = |from: &usize| {
            let it = total(*from..from + self.window);
            it.accepted * 100 >= halved(self.limit) * ADAPTED_USE_PERCENT
                && it.throttled * 100 <= (it.accepted + it.throttled) * ADAPTED_429_PERCENT
        };
        let windows = self.halving..(self.end + 1).saturating_sub(self.window);
        let adapted = windows.rev().take_while(is_adapted);
        let adapted = adapted
            .filter(|from| total(*from..from + 1).accepted > 0)
            .last();
        let after = total(self.halving..self.end);
        Adaptation {
            share_429_before: share_429(total(0..self.halving)),
            cap_used_before: used(self.warm..self.halving, self.limit),
            calls_429: after.throttled,
            share_429: share_429(after),
            cap_used: used(self.halving..self.end, halved(self.limit)),
            adapted_after_s: adapted.map(|from| from - self.halving),
        }
    }
}

impl Halving {
    /// Judges the records of the typed and of the followed fleet's provider.
    pub(super) fn judge(plan: &Plan, counts: [&Counts; 2], ungated_calls: u64) -> Halving {
        let whole = |seconds: u64| usize::try_from(seconds).unwrap_or(usize::MAX);
        let timeline = Timeline {
            warm: plan.span().start,
            halving: whole(plan.halving_second()),
            end: plan.span().end,
            window: whole(plan.provider.window_s()),
            limit: plan.provider.cap_requests,
        };
        let [typed, followed] = counts.map(|counts| timeline.judge(counts));
        Halving {
            at_s: timeline.halving,
            window_s: timeline.window,
            limit_before: timeline.limit,
            limit_after: halved(timeline.limit),
            typed,
            followed,
            ungated_calls,
        }
    }

    /// Both fleets side by side.
    pub(crate) fn table(&self) -> String {
        let mut table = Table::new();
        table.load_preset(presets::ASCII_MARKDOWN);
        table.set_header(["the provider halves its limit", TYPED.name, FOLLOWED.name]);
        let mut row = |name: &str, cell: fn(&Adaptation) -> String| {
            table.add_row([name.to_owned(), cell(&self.typed), cell(&self.followed)]);
        };
        row("before: answered with 429", |it| {
            percent(it.share_429_before)
        });
        row("before: limit used", |it| percent(it.cap_used_before));
        row("after: calls answered with 429", |it| {
            it.calls_429.to_string()
        });
        row("after: their share", |it| percent(it.share_429));
        row("after: new limit used", |it| percent(it.cap_used));
        row("adapted after", |it| match it.adapted_after_s {
            Some(seconds) => format!("{seconds} s"),
            None => "not in this run".into(),
        });
        right(table).to_string()
    }

    /// Says what the table shows.
    pub(crate) fn words(&self) -> String {
        let Halving {
            at_s,
            window_s,
            limit_before,
            limit_after,
            ..
        } = self;
        let ungated = match self.ungated_calls {
            0 => String::new(),
            calls => format!(" Calls sent without a decision: {calls}."),
        };
        format!(
            "After {at_s} s, two more providers went from {limit_before} to {limit_after} calls in {window_s} s. One fleet's \
             policy had the old caps typed in. The other's had no caps, and the cluster followed the responses. Calls from \
             before the change count against the new limit, so either may have to pause. A fleet has adapted once every \
             later window uses at least {ADAPTED_USE_PERCENT} % of the new limit, with at most {ADAPTED_429_PERCENT} % of \
             429s.{ungated}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::provider::call_log::Series;

    /// Judges calls served and refused in each second after a limit of 200 in two seconds was halved.
    fn after(seconds: &[(u64, u64)]) -> Adaptation {
        let all = [(0, 10), (90, 0)].iter().chain(seconds);
        let all = all.map(|&(accepted, throttled)| Second {
            accepted,
            throttled,
            tokens: 0,
        });
        let series = Series {
            tenant: "aster".into(),
            priority: "p1".into(),
            seconds: all.collect(),
        };
        let counts = Counts {
            series: vec![series],
            worst_requests: 0.0,
            worst_tokens: 0.0,
            cap_requests: 100,
            cap_tokens: 1,
            overruns: 0,
        };
        let timeline = Timeline {
            warm: 1,
            halving: 2,
            end: 2 + seconds.len(),
            window: 2,
            limit: 200,
        };
        timeline.judge(&counts)
    }

    #[test]
    fn the_pause_counts_against_the_use() {
        let expected = Adaptation {
            share_429_before: 0.1,
            cap_used_before: 0.9,
            calls_429: 50,
            share_429: 0.25,
            cap_used: 0.75,
            adapted_after_s: Some(1),
        };
        assert_eq!(after(&[(0, 50), (50, 0), (50, 0), (50, 0)]), expected);
    }

    #[test]
    fn a_fleet_has_adapted_only_if_it_stays_so() {
        let good = (50, 0);
        for (seconds, expected) in [
            (&[good, good][..], Some(0)),
            (&[good], None),
            (&[(0, 0), (100, 0), (0, 0), (100, 0)], Some(1)),
            (&[good, good, (50, 2), good, good], Some(3)),
            (&[good, good, (50, 1), good, good], Some(0)),
            (&[good, good, good, (34, 0)], None),
        ] {
            assert_eq!(after(seconds).adapted_after_s, expected, "{seconds:?}");
        }
    }
}

//! How much of its past a node keeps: the sections `[history]` and `[replay]`.

use super::rule;
use serde::Deserialize;

/// Longest `history.retention_hours`: 31 days.
const HISTORY_HOURS_MAX: u32 = 744;
/// Longest `history.spend_days`: ten years.
const SPEND_DAYS_KEPT_MAX: u32 = 3_660;
/// Range of `history.max_mib` and `history.spend_max_mib`.
const HISTORY_MIB: std::ops::RangeInclusive<u32> = 1..=65_536;

/// Largest `replay.max_mib`: enough for 800 targets that are all at their own bound.
const REPLAY_MIB_MAX: u32 = 4_096;

/// The recording of calls for replays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
#[non_exhaustive]
pub struct ReplayConfig {
    /// Memory in MiB for all targets together; 0 records nothing.
    pub max_mib: u32,
}

impl Default for ReplayConfig {
    fn default() -> ReplayConfig {
        ReplayConfig { max_mib: 64 }
    }
}

impl ReplayConfig {
    pub(super) fn check(self) -> Result<(), (String, String)> {
        rule(self.max_mib <= REPLAY_MIB_MAX, "replay.max_mib", || {
            format!("must be 0 to {REPLAY_MIB_MAX}, is {}", self.max_mib)
        })
    }
}

/// Retention of the usage history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct HistoryConfig {
    /// Retention time in hours; 0 keeps no history.
    pub retention_hours: u32,
    /// Size limit in MiB of rows; the oldest are removed first.
    pub max_mib: u32,
    /// Retention time of the spend in days; 0 keeps none.
    pub spend_days: u32,
    /// Size limit in MiB of the rows of spend; the oldest months are removed first.
    pub spend_max_mib: u32,
}

impl Default for HistoryConfig {
    /// A week of use in 256 MiB, and 400 days of spend in 1 GiB.
    fn default() -> HistoryConfig {
        HistoryConfig {
            retention_hours: 168,
            max_mib: 256,
            spend_days: 400,
            spend_max_mib: 1024,
        }
    }
}

impl HistoryConfig {
    pub(super) fn check(self) -> Result<(), (String, String)> {
        let HistoryConfig {
            retention_hours,
            max_mib,
            spend_days,
            spend_max_mib,
        } = self;
        rule(
            retention_hours <= HISTORY_HOURS_MAX,
            "history.retention_hours",
            || format!("must be 0 to {HISTORY_HOURS_MAX}, is {retention_hours}"),
        )?;
        rule(HISTORY_MIB.contains(&max_mib), "history.max_mib", || {
            format!("must be 1 to 65 536, is {max_mib}")
        })?;
        rule(
            spend_days <= SPEND_DAYS_KEPT_MAX,
            "history.spend_days",
            || format!("must be 0 to {SPEND_DAYS_KEPT_MAX}, is {spend_days}"),
        )?;
        rule(
            HISTORY_MIB.contains(&spend_max_mib),
            "history.spend_max_mib",
            || format!("must be 1 to 65 536, is {spend_max_mib}"),
        )
    }
}

//! Conversion of history requests, and the sum of their answers.

use crate::convert::Violations;
use crate::convert::fields::Fields;
use crate::limits::HISTORY_STEPS_MAX;
use crate::v1;
use std::collections::BTreeMap;
use weir_admission::{PriorityName, TargetName, TenantName};

/// Seconds per minute, the finest step.
const MINUTE_S: u64 = 60;
/// Latest second allowed in a request: the end of the year 9999.
const UNIX_S_MAX: u64 = 253_402_300_800;

/// How to split the steps of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryBy {
    /// No split.
    Nothing,
    /// By tenant.
    Tenant,
    /// By priority.
    Priority,
}

/// A valid request for the history of use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadHistory {
    /// The target.
    pub target: TargetName,
    /// Only this tenant.
    pub tenant: Option<TenantName>,
    /// Only this priority.
    pub priority: Option<PriorityName>,
    /// First minute since 1970.
    pub from_minute: u64,
    /// End of the range, exclusive; above `from_minute`.
    pub to_minute: u64,
    /// Minutes of one step, at least 1; the range has at most [`HISTORY_STEPS_MAX`] of them.
    pub step_minutes: u64,
    /// How to split the steps.
    pub by: HistoryBy,
}

/// Reads a history request.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read(request: &v1::ReadHistoryRequest) -> Result<ReadHistory, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let tenant = match request.tenant.as_str() {
        "" => Some(None),
        tenant => fields.name("tenant", tenant).map(Some),
    };
    let priority = match request.priority.as_str() {
        "" => Some(None),
        priority => fields.name("priority", priority).map(Some),
    };
    let from = instant(&mut fields, "from_unix_s", request.from_unix_s);
    let to = instant(&mut fields, "to_unix_s", request.to_unix_s);
    if let (Some(from), Some(to)) = (from, to)
        && to <= from
    {
        fields.refuse("to_unix_s", "must be above from_unix_s");
    }
    let step = step(&mut fields, request.step_s, from.zip(to));
    let by = by(&mut fields, request.by);
    let read = || {
        Some(ReadHistory {
            target: target?,
            tenant: tenant?,
            priority: priority?,
            from_minute: from?,
            to_minute: to?,
            step_minutes: step?,
            by: by?,
        })
    };
    fields.finish(read())
}

/// Converts Unix time to minutes; it must be a whole minute.
fn instant(fields: &mut Fields<'_>, field: &str, unix_s: u64) -> Option<u64> {
    if !unix_s.is_multiple_of(MINUTE_S) {
        fields.refuse(field, "must be a multiple of 60");
        None
    } else if unix_s > UNIX_S_MAX {
        fields.refuse(field, &format!("must be at most {UNIX_S_MAX}"));
        None
    } else {
        Some(unix_s / MINUTE_S)
    }
}

fn step(fields: &mut Fields<'_>, step_s: u64, range: Option<(u64, u64)>) -> Option<u64> {
    if step_s == 0 || !step_s.is_multiple_of(MINUTE_S) {
        fields.refuse("step_s", "must be a multiple of 60, at least 60");
        return None;
    }
    let step = step_s / MINUTE_S;
    let minutes = range.map_or(0, |(from, to)| to.saturating_sub(from));
    if minutes.div_ceil(step) > HISTORY_STEPS_MAX {
        let least = minutes.div_ceil(HISTORY_STEPS_MAX) * MINUTE_S;
        let rule =
            format!("must be at least {least}: a range has at most {HISTORY_STEPS_MAX} steps");
        fields.refuse("step_s", &rule);
        return None;
    }
    Some(step)
}

fn by(fields: &mut Fields<'_>, by: i32) -> Option<HistoryBy> {
    match v1::HistoryBy::try_from(by) {
        Ok(v1::HistoryBy::Unspecified) => Some(HistoryBy::Nothing),
        Ok(v1::HistoryBy::Tenant) => Some(HistoryBy::Tenant),
        Ok(v1::HistoryBy::Priority) => Some(HistoryBy::Priority),
        Err(_) => {
            fields.refuse("by", "must be one that this node knows");
            None
        }
    }
}

/// The error if the answer would have more than `most` points.
pub fn too_many_points(most: usize) -> Violations {
    let mut violations = Violations::default();
    let rule =
        format!("must be longer, or the range shorter: the answer has more than {most} points");
    violations.push("step_s", &rule);
    violations
}

/// The histories of several nodes, added up.
#[derive(Debug, Default)]
pub struct Sum(BTreeMap<(u64, String, String), v1::HistoryPoint>);

impl Sum {
    /// Adds the points of one node.
    pub fn add(&mut self, points: Vec<v1::HistoryPoint>) {
        for point in points {
            let key = (
                point.start_unix_s,
                point.tenant.clone(),
                point.priority.clone(),
            );
            match self.0.get_mut(&key) {
                Some(sum) => add(sum, point),
                None => drop(self.0.insert(key, point)),
            }
        }
    }

    /// Ordered by step and name.
    pub fn into_points(self) -> Vec<v1::HistoryPoint> {
        self.0.into_values().collect()
    }
}

/// Adds another node's counts for the same time step.
fn add(sum: &mut v1::HistoryPoint, more: v1::HistoryPoint) {
    for (count, more) in [
        (&mut sum.admitted, more.admitted),
        (&mut sum.deferred, more.deferred),
        (&mut sum.rejected, more.rejected),
        (&mut sum.throttled, more.throttled),
        (&mut sum.ungated, more.ungated),
        (&mut sum.would_hold, more.would_hold),
    ] {
        *count = count.saturating_add(more);
    }
    if let Some(more) = more.starts {
        let starts = sum.starts.get_or_insert_default();
        starts.block = starts.block.saturating_add(more.block);
        starts.home = starts.home.saturating_add(more.home);
        starts.alone = starts.alone.saturating_add(more.alone);
    }
    for (dimension, units) in more.charged {
        let sum = sum.charged.entry(dimension).or_default();
        *sum = sum.saturating_add(units);
    }
    for (dimension, units) in more.corrected {
        let sum = sum.corrected.entry(dimension).or_default();
        *sum = sum.saturating_add(units);
    }
}

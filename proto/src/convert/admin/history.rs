//! Conversion of history requests, and the sum of their answers.

use crate::convert::Violations;
use crate::convert::fields::Fields;
use crate::limits::HISTORY_STEPS_MAX;
use crate::{v1, waits};
use std::collections::BTreeMap;
use weir_admission::{PriorityName, TargetName, TenantName};

/// Seconds per minute, the finest step by tenant and beyond the last hour.
const MINUTE_S: u64 = 60;
/// Seconds of the finest step.
pub const FINE_STEP_S: u64 = 5;
/// Seconds of the longest range of shares: a day.
const SHARES_RANGE_S_MAX: u64 = 86_400;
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
    /// If set, only the use of this tenant is read.
    pub tenant: Option<TenantName>,
    /// If set, only the use of this priority is read.
    pub priority: Option<PriorityName>,
    /// Start of the range in Unix time.
    pub from_s: u64,
    /// End of the range, exclusive; above `from_s`.
    pub to_s: u64,
    /// Seconds of one step, above 0; the range has at most [`HISTORY_STEPS_MAX`] of them.
    pub step_s: u64,
    /// How to split the steps.
    pub by: HistoryBy,
}

impl ReadHistory {
    /// True if whole minutes cannot answer the request. Its times are then multiples of [`FINE_STEP_S`], and it is not
    /// about tenants.
    pub fn is_fine(&self) -> bool {
        is_fine([self.from_s, self.to_s, self.step_s])
    }

    /// True if the request names a tenant or is split by tenant.
    pub fn is_about_tenants(&self) -> bool {
        self.tenant.is_some() || self.by == HistoryBy::Tenant
    }
}

/// True if any of these seconds is not a whole minute.
pub fn is_fine(times_s: [u64; 3]) -> bool {
    times_s.iter().any(|it| !it.is_multiple_of(MINUTE_S))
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
    let unit = if request.tenant.is_empty() && request.by() != v1::HistoryBy::Tenant {
        FINE_STEP_S
    } else {
        MINUTE_S
    };
    let (from, to) = range(&mut fields, request.from_unix_s, request.to_unix_s, unit);
    let step = step(&mut fields, request.step_s, from.zip(to), unit);
    let by = by(&mut fields, request.by);
    let read = || {
        Some(ReadHistory {
            target: target?,
            tenant: tenant?,
            priority: priority?,
            from_s: from?,
            to_s: to?,
            step_s: step?,
            by: by?,
        })
    };
    fields.finish(read())
}

/// Reads a request for the sums of tenants, as a history of one step.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_sums(request: &v1::ReadTenantSumsRequest) -> Result<ReadHistory, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let (from, to) = range(
        &mut fields,
        request.from_unix_s,
        request.to_unix_s,
        MINUTE_S,
    );
    let step_s = from.zip(to).map_or(0, |(from, to)| to.saturating_sub(from));
    if step_s > SHARES_RANGE_S_MAX {
        let rule = format!("must be at most {SHARES_RANGE_S_MAX} above from_unix_s");
        fields.refuse("to_unix_s", &rule);
    }
    let read = || {
        Some(ReadHistory {
            target: target?,
            tenant: None,
            priority: None,
            from_s: from?,
            to_s: to?,
            step_s,
            by: HistoryBy::Tenant,
        })
    };
    fields.finish(read())
}

fn range(fields: &mut Fields<'_>, from: u64, to: u64, unit: u64) -> (Option<u64>, Option<u64>) {
    let from = instant(fields, "from_unix_s", from, unit);
    let to = instant(fields, "to_unix_s", to, unit);
    if let (Some(from), Some(to)) = (from, to)
        && to <= from
    {
        fields.refuse("to_unix_s", "must be above from_unix_s");
    }
    (from, to)
}

/// Checks a Unix time, which must be a multiple of `unit`.
fn instant(fields: &mut Fields<'_>, field: &str, unix_s: u64, unit: u64) -> Option<u64> {
    if !unix_s.is_multiple_of(unit) {
        fields.refuse(field, &format!("must be a multiple of {unit}"));
        None
    } else if unix_s > UNIX_S_MAX {
        fields.refuse(field, &format!("must be at most {UNIX_S_MAX}"));
        None
    } else {
        Some(unix_s)
    }
}

fn step(fields: &mut Fields<'_>, step_s: u64, range: Option<(u64, u64)>, unit: u64) -> Option<u64> {
    if step_s == 0 || !step_s.is_multiple_of(unit) {
        let rule = format!("must be a multiple of {unit}, at least {unit}");
        fields.refuse("step_s", &rule);
        return None;
    }
    let seconds = range.map_or(0, |(from, to)| to.saturating_sub(from));
    if seconds.div_ceil(step_s) > HISTORY_STEPS_MAX {
        // Finer steps are not kept for so long a range.
        let least = seconds
            .div_ceil(HISTORY_STEPS_MAX)
            .next_multiple_of(MINUTE_S);
        let rule =
            format!("must be at least {least}: a range has at most {HISTORY_STEPS_MAX} steps");
        fields.refuse("step_s", &rule);
        return None;
    }
    Some(step_s)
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
    if let Some(more) = more.waits {
        let mut buckets = sum.waits.take().unwrap_or_default().buckets;
        for (bound_us, calls) in more.buckets {
            let sum = buckets.entry(bound_us).or_default();
            *sum = sum.saturating_add(calls);
        }
        sum.waits = waits::summary(buckets);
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

//! The lines of a plan on what each changed quota takes from the limits before it.

use super::Warning;
use weir_admission::LabelName;
use weir_proto::v1 as wire;
use weir_text::plural::{counted, quoted};

/// True if the `new` policy has a scoped limit that the `old` one lacks, or that differs in more than its caps, or if it lacks
/// a limit of credit. Only then is the leader asked, which takes it a pass over all accounts.
pub(super) fn needs_preview(old: &wire::Policy, new: &wire::Policy) -> bool {
    fn identity(it: &wire::ScopedLimit) -> impl PartialEq {
        let starts = (&it.zone, it.starts, it.follows_billing_day);
        let windows = (it.kind, it.per_us, it.calendar, starts);
        let calls = (&it.dimension, &it.each, &it.only);
        (&it.name, windows, calls, &it.inherits, it.begins_empty)
    }
    fn has(policy: &wire::Policy, limit: &wire::ScopedLimit) -> bool {
        (policy.scoped_limits.iter()).any(|it| identity(it) == identity(limit))
    }
    let mut credit =
        (old.scoped_limits.iter()).filter(|it| it.calendar() == wire::CalendarUnit::Never);
    new.scoped_limits.iter().any(|it| !has(old, it)) || credit.any(|it| !has(new, it))
}

/// The line for a limit of credit that has no successor.
pub(super) fn loss(limit: &str) -> Warning {
    Warning::OfEffect(format!(
        "all credit and debts in limit {limit:?} are lost; to keep them, keep a limit with per = \"never\" and the same \
         dimension, each and only, and without inherits = false"
    ))
}

/// The line for one quota of a `policy`. It is a warning if tenants lose by the change.
pub(super) fn line(policy: &wire::Policy, change: &wire::QuotaChange) -> Warning {
    let (name, from) = (
        &change.limit,
        quoted(change.predecessors.iter().map(String::as_str)),
    );
    let limit = policy.scoped_limits.iter().find(|it| it.name == *name);
    let mut line = if change.takes_use && change.predecessors.is_empty() {
        format!("limit {name:?} takes the use of a limit that an earlier change has removed")
    } else if change.takes_use {
        format!("limit {name:?} takes the use of {from}")
    } else {
        format!("limit {name:?} begins empty")
    };
    let mut effects = Vec::new();
    if change.used_up > 0 {
        let verb = if change.used_up == 1 {
            "begins"
        } else {
            "begin"
        };
        let who = match limit.and_then(|it| it.each.as_deref()) {
            None => "it".to_owned(),
            Some(LabelName::TENANT) => counted(change.used_up, "tenant"),
            Some(_) => counted(change.used_up, "account"),
        };
        effects.push(format!("{who} {verb} used up"));
    }
    if change.caps_lost > 0 {
        let tenants = counted(change.caps_lost, "tenant");
        effects.push(format!("the own caps of {tenants} no longer apply"));
    }
    if effects.is_empty() {
        return Warning::Note(line);
    }
    line = format!("{line}: {}", effects.join(", and "));
    if change.used_up > 0 {
        if limit.is_some_and(|it| it.calendar() == wire::CalendarUnit::Never) {
            line.push_str("; use above its cap stays as a debt, which never resets");
        }
        line.push_str("; inherits = false lets it begin empty");
    }
    Warning::OfEffect(line)
}

//! Policies: planned changes, results and earlier versions.

use super::{json, json_text, lines, span, table};
use crate::ctl::Form;
use weir_node::admin::targets::summary::{Applied, Planned};
use weir_node::plural::counted;
use weir_policy::diff::{Field, changes};
use weir_proto::v1 as wire;

/// Maximum number of changes shown per version.
const CHANGES_SHOWN: usize = 3;

/// The planned changes. Tables include unchanged defaults only on request.
pub(in crate::ctl) fn planned(planned: &[Planned], defaults: bool, form: Form) -> String {
    match form {
        Form::Table => planned.iter().map(|one| plan_text(one, defaults)).collect(),
        Form::Json => json_text(&json::planned(planned)),
    }
}

fn plan_text(planned: &Planned, defaults: bool) -> String {
    let head = match planned.in_force {
        0 => format!("target {}, new", planned.target),
        version => format!("target {}, version {version}", planned.target),
    };
    if planned.changes.is_empty() {
        return format!("{head}: no changes\n");
    }
    let shown = || {
        let changes = planned.changes.iter();
        changes.filter(|change| defaults || !change.is_default)
    };
    let longest = shown().map(|change| change.key.chars().count()).max();
    let width = longest.unwrap_or(0);
    let changes = shown().map(|change| {
        let (old, new) = (text(&change.old), text(&change.new));
        match planned.in_force {
            0 => format!("  {:<width$}  {new}\n", change.key),
            _ => format!("  {:<width$}  {old} -> {new}\n", change.key),
        }
    });
    let changes: String = changes.collect();
    let left_out = planned.changes.len() - shown().count();
    let note = match left_out {
        0 => String::new(),
        count => format!(
            "  {} left at the default (--defaults shows them)\n",
            counted(count, "other key")
        ),
    };
    format!("{head}\n{changes}{note}")
}

fn text(field: &Option<Field>) -> &str {
    field.as_ref().map_or("-", |field| &field.text)
}

/// The result for each target.
pub(in crate::ctl) fn applied(applied: &[Applied], form: Form) -> String {
    match form {
        Form::Table => {
            let mut table = table(&["TARGET", "VERSION", "RESULT"]);
            for one in applied {
                let (version, result) = match &one.result {
                    Ok(put) if put.changed => (put.version.to_string(), "applied"),
                    Ok(put) => (put.version.to_string(), "unchanged"),
                    Err(error) => ("-".into(), error.as_str()),
                };
                table.add_row([one.planned.target.as_str(), &version, result]);
            }
            lines(&table)
        }
        Form::Json => json_text(&json::applied(applied)),
    }
}

/// Versions of a policy, newest first.
pub(in crate::ctl) fn versions(
    target: &str,
    versions: &[wire::PolicyVersion],
    form: Form,
) -> String {
    match form {
        Form::Table => {
            let mut table = table(&["VERSION", "AGE", "APPLIED BY", "CHANGES"]);
            let before = versions.iter().skip(1).map(Some).chain([None]);
            for (version, before) in versions.iter().zip(before) {
                table.add_row([
                    version.version.to_string(),
                    span(version.age_us),
                    version.put_by.clone(),
                    summary(version, before),
                ]);
            }
            lines(&table)
        }
        Form::Json => json_text(&json::versions(target, versions)),
    }
}

fn summary(version: &wire::PolicyVersion, before: Option<&wire::PolicyVersion>) -> String {
    let Some(before) = before else {
        return "oldest known version".into();
    };
    let policy = version.policy.clone().unwrap_or_default();
    let mut changes = changes(before.policy.as_ref(), &policy);
    changes.retain(|change| !change.is_default);
    let mut parts: Vec<String> = changes
        .iter()
        .take(CHANGES_SHOWN)
        .map(|change| {
            format!(
                "{} {} -> {}",
                change.key,
                text(&change.old),
                text(&change.new)
            )
        })
        .collect();
    let more = changes.len().saturating_sub(CHANGES_SHOWN);
    if more > 0 {
        parts.push(format!("{more} more"));
    }
    if parts.is_empty() {
        "none: created again after removal".into()
    } else {
        parts.join("; ")
    }
}

//! Holds after a Retry-After, and how to end them.

use super::{json, json_text, span};
use crate::ctl::Form;
use crate::shell::quoted;

/// How long a target is held, and how to end that.
pub(in crate::ctl) fn hold(target: &str, held_for_us: u64) -> String {
    let (left, advice) = (span(held_for_us), how_to_end(target));
    format!("held for {left} after a Retry-After; {advice}")
}

/// Ends with a command that can be pasted into a shell.
pub(super) fn how_to_end(target: &str) -> String {
    let end_of_flags = if target.starts_with('-') { "-- " } else { "" };
    format!(
        "to end it: weir ctl resume {end_of_flags}{}",
        quoted(target)
    )
}

/// The answer to `resume`.
pub(in crate::ctl) fn resumed(target: &str, held_for_us: u64, form: Form) -> String {
    match form {
        Form::Json => json_text(&json::resumed(target, held_for_us)),
        Form::Table if held_for_us == 0 => format!("target {target:?} is not held\n"),
        Form::Table => format!("target {target:?} resumed, {} early\n", span(held_for_us)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_is_one_argument() {
        for (target, argument) in [("a/b", "a/b"), ("a; $b", "'a; $b'"), ("-a", "-- -a")] {
            assert!(how_to_end(target).ends_with(&format!("resume {argument}")));
        }
    }
}

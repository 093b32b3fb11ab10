//! The output of `policy-keys`.

use super::{json, json_text};
use crate::ctl::Form;
use weir_policy::reference;

/// Line width, and the indentation of descriptions.
const WIDTH: usize = 100;
const INDENT: &str = "      ";

/// Every key with its type, range, default and description.
pub(in crate::ctl) fn keys(form: Form) -> String {
    match form {
        Form::Table => text(),
        Form::Json => json_text(&json::policy_keys()),
    }
}

fn text() -> String {
    let mut text = String::new();
    for of_table in reference().chunk_by(|one, next| one.table == next.table) {
        let table = of_table.first().map_or("", |key| key.table);
        text += &format!("{table}\n");
        for key in of_table {
            let default = key
                .default
                .map_or("required".into(), |it| format!("default {it}"));
            text += &format!("  {}: {}, {}; {default}\n", key.name, key.kind, key.range);
            text += &wrapped(key.what);
        }
        text.push('\n');
    }
    text.pop();
    text
}

/// A description, wrapped at [`WIDTH`] characters.
fn wrapped(sentence: &str) -> String {
    let mut lines = vec![INDENT.to_owned()];
    for word in sentence.split(' ') {
        let fits = |line: &String| {
            line == INDENT || line.chars().count() + 1 + word.chars().count() <= WIDTH
        };
        match lines.last_mut().filter(|line| fits(line)) {
            Some(line) if line == INDENT => line.push_str(word),
            Some(line) => *line += &format!(" {word}"),
            None => lines.push(format!("{INDENT}{word}")),
        }
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}

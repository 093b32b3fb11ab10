//! The paths by which a profile names the values in a usage object.

use super::tree::Tree;
use crate::limits::PATH_KEYS_MAX;
use serde::{Deserialize, Serialize};

/// The path to values in a usage object, such as `details.cached` or `details[modality=AUDIO].tokens`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Field {
    text: String,
    steps: Vec<Step>,
}

#[derive(Clone, Debug)]
enum Step {
    /// Goes to the value of a key.
    Key(String),
    /// Goes to each item of a list.
    Each,
    /// Goes on only if the text at `key` is `value` in any case, or only if it is not.
    Test {
        key: String,
        value: String,
        is_equal: bool,
    },
}

impl TryFrom<String> for Field {
    type Error = String;

    fn try_from(text: String) -> Result<Field, String> {
        match steps(text.strip_prefix('.').unwrap_or(&text)) {
            Some(steps) => Ok(Field { text, steps }),
            None => Err(format!(
                "{text:?} is no field; write \"key\", \"parent.key\" or \"list[key=value].key\", with at most {PATH_KEYS_MAX} keys"
            )),
        }
    }
}

impl From<Field> for String {
    fn from(field: Field) -> String {
        field.text
    }
}

fn steps(path: &str) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    let mut is_in_test = false;
    let parts = path.split(|it| {
        is_in_test = it == '[' || (is_in_test && it != ']');
        it == '.' && !is_in_test
    });
    for (index, part) in parts.enumerate() {
        if part.is_empty() || index == PATH_KEYS_MAX {
            return None;
        }
        let selects = |(_, rest): &(&str, &str)| *rest == "]" || rest.contains('=');
        // Any other bracket is part of a key.
        let Some((key, rest)) = part.split_once('[').filter(selects) else {
            steps.push(Step::Key(part.to_owned()));
            continue;
        };
        steps.extend((!key.is_empty()).then(|| Step::Key(key.to_owned())));
        steps.push(Step::Each);
        match rest.strip_suffix(']')? {
            "" => {}
            text => steps.push(test(text)?),
        }
    }
    Some(steps)
}

fn test(text: &str) -> Option<Step> {
    let (left, value) = text.split_once('=')?;
    let key = left.strip_suffix('!').unwrap_or(left);
    let is_equal = key.len() == left.len();
    let (key, value) = (key.trim(), value.trim().trim_matches(['"', '\'']));
    let is_word = |it: &str| !it.is_empty() && !it.contains(['[', ']', '=', ' ']);
    (is_word(key) && is_word(value)).then(|| Step::Test {
        key: key.to_owned(),
        value: value.to_owned(),
        is_equal,
    })
}

impl Field {
    /// The path as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// True for `key` and `parent.key`, which are all that version 1.0 reads.
    pub(crate) fn is_simple(&self) -> bool {
        self.text.matches('.').count() < 2 && self.steps.iter().all(|it| matches!(it, Step::Key(_)))
    }

    /// What is left of a path of `keys` that begins with the keys of this one.
    pub(crate) fn strip<'k>(&self, keys: &'k [&'k str]) -> Option<&'k [&'k str]> {
        self.steps.iter().try_fold(keys, |keys, step| match step {
            Step::Key(own) => keys.split_first().filter(|it| it.0 == own).map(|it| it.1),
            Step::Each | Step::Test { .. } => Some(keys),
        })
    }

    /// True if this path leads through these `keys`.
    pub(crate) fn begins_with(&self, keys: &[&str]) -> bool {
        let mut own = self.steps.iter().filter_map(|step| match step {
            Step::Key(key) => Some(key),
            Step::Each | Step::Test { .. } => None,
        });
        keys.iter()
            .all(|key| own.next().is_some_and(|it| it == key))
    }

    /// Calls `found` with each value at this path.
    pub(crate) fn visit<'a>(&self, root: Tree<'a>, found: &mut impl FnMut(Tree<'a>)) {
        follow(&self.steps, root, found);
    }

    /// The sum of the numbers at this path; `None` if there is none.
    pub(crate) fn number(&self, root: Tree<'_>) -> Option<f64> {
        let mut sum = None;
        self.visit(root, &mut |it| {
            if let Some(number) = it.number() {
                sum = Some(sum.unwrap_or(0.0) + number);
            }
        });
        sum
    }
}

fn follow<'a>(mut steps: &[Step], mut at: Tree<'a>, found: &mut impl FnMut(Tree<'a>)) {
    while let Some((step, rest)) = steps.split_first() {
        match step {
            Step::Key(key) => match at.get(key) {
                Some(value) => at = value,
                None => return,
            },
            Step::Each => return at.items().for_each(|item| follow(rest, item, found)),
            Step::Test {
                key,
                value,
                is_equal,
            } => {
                let has_value = at.get(key).is_some_and(|it| match it.text() {
                    Some(text) => text.eq_ignore_ascii_case(value),
                    None => it.number().is_some_and(|it| value.parse() == Ok(it)),
                });
                if has_value != *is_equal {
                    return;
                }
            }
        }
        steps = rest;
    }
    found(at);
}

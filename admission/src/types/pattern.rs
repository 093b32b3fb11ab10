//! How the names in a policy match the value of a label.
//!
//! Providers add a date to the name of a model, and release models in families. So a value matches its own name, or else
//! its name without a date at its end, or else the longest *pattern*: a name that ends in `*`, and stands for all values
//! that begin with the rest.

use crate::LabelValue;
use crate::limits::NAME_BYTES_MAX;
use std::collections::BTreeSet;
use std::ops::Bound;

/// The dates at the end of a name, with `0` for any digit.
const DATES: [&str; 3] = ["-2000-00-00", "-20000000", "@20000000"];

impl LabelValue {
    /// For a pattern, the text with which the values that match it begin.
    pub fn pattern_prefix(&self) -> Option<&str> {
        self.as_str().strip_suffix('*')
    }

    /// True if a call with this `value` matches the name.
    pub fn matches(&self, value: &str) -> bool {
        self.as_str() == value
            || undated(value) == Some(self.as_str())
            || self
                .pattern_prefix()
                .is_some_and(|it| value.starts_with(it))
    }
}

/// A value without the date at its end, if it has one.
pub(crate) fn undated(value: &str) -> Option<&str> {
    DATES.into_iter().find_map(|form| {
        let (name, date) = value.split_at_checked(value.len().checked_sub(form.len())?)?;
        let mut pairs = date.bytes().zip(form.bytes());
        let is_date = pairs.all(|(is, form)| is == form || (form == b'0' && is.is_ascii_digit()));
        is_date.then_some(name)
    })
}

/// What `find` has for the name that matches a `value` best. No name begins with more than `shared` bytes of the value.
pub(crate) fn best_match<T>(
    value: &str,
    shared: impl FnOnce() -> usize,
    find: impl Fn(&str) -> Option<T>,
) -> Option<T> {
    let pattern = |length: usize| {
        let mut bytes = [b'*'; NAME_BYTES_MAX];
        (bytes.get_mut(..length)?).copy_from_slice(value.get(..length)?.as_bytes());
        find(std::str::from_utf8(bytes.get(..=length)?).ok()?)
    };
    find(value)
        .or_else(|| find(undated(value)?))
        .or_else(|| (0..=shared()).rev().find_map(pattern))
}

/// The most bytes at the start of a `value` that one of its two neighbours in a sorted list has too. No other name has more.
pub(crate) fn shared_start(value: &str, neighbours: [Option<&LabelValue>; 2]) -> usize {
    let lengths = neighbours.into_iter().flatten().map(|name| {
        let pairs = name.as_str().bytes().zip(value.bytes());
        pairs.take_while(|(one, other)| one == other).count()
    });
    lengths.max().unwrap_or(0)
}

/// True if a value matches any of the names.
pub(crate) fn matches_any(names: &BTreeSet<LabelValue>, value: &str) -> bool {
    let shared = || {
        let mut before = names.range::<str, _>((Bound::Unbounded, Bound::Included(value)));
        let mut after = names.range::<str, _>((Bound::Excluded(value), Bound::Unbounded));
        shared_start(value, [before.next_back(), after.next()])
    };
    best_match(value, shared, |name| names.get(name)).is_some()
}

/// True if some value matches a name of each set.
pub(crate) fn have_common_match(
    some: &BTreeSet<LabelValue>,
    others: &BTreeSet<LabelValue>,
) -> bool {
    let is_within = |some: &BTreeSet<LabelValue>, all| {
        let mut values = (some.iter()).map(|it| it.pattern_prefix().unwrap_or(it.as_str()));
        values.any(|value| matches_any(all, value))
    };
    is_within(some, others) || is_within(others, some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_finds_exactly_the_names_that_match() {
        let texts = "* a a* a!* ab* ab-20250929 ab@20250929 ab-2025-08-07 ab-1025-08-07 ab b é* éa";
        let names = Vec::from_iter(texts.split(' ').map(|it| LabelValue::new(it).unwrap()));
        for chosen in 0..1u32 << names.len() {
            let some = names
                .iter()
                .enumerate()
                .filter(|(i, _)| chosen >> i & 1 == 1);
            let some = BTreeSet::from_iter(some.map(|(_, name)| name.clone()));
            for value in texts.split(' ') {
                let expected = some.iter().any(|name| name.matches(value));
                assert_eq!(matches_any(&some, value), expected, "{value} in {some:?}");
            }
        }
    }

    #[test]
    fn only_a_whole_date_at_the_end_is_dropped() {
        let cases = [
            ("gpt-5-2025-08-07", Some("gpt-5")),
            ("claude-20250929", Some("claude")),
            ("claude@20250929", Some("claude")),
            ("gpt-4-0613", None),
            ("model-12345678", None),
            ("claude-20250929-v1:0", None),
            ("ééééé", None),
        ];
        for (value, name) in cases {
            assert_eq!(undated(value), name, "{value}");
        }
    }
}

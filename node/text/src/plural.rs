//! Formats counts and lists with singular or plural nouns.

use std::fmt::Display;

/// "1 shard", "2 shards".
pub fn counted(count: impl Display, thing: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", numbered(count == "1", thing))
}

/// "shard 3", "shards 3, 5".
pub fn named(thing: &str, names: &[impl Display]) -> String {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let thing = numbered(names.len() == 1, thing);
    format!("{thing} {}", names.join(", "))
}

/// `"high", "low"`: names that people chose, which may contain commas.
pub fn quoted<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    Vec::from_iter(names.into_iter().map(|it| format!("{it:?}"))).join(", ")
}

fn numbered(one: bool, thing: &str) -> String {
    let ending = if one { "" } else { "s" };
    format!("{thing}{ending}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nouns_are_singular_only_for_one() {
        assert_eq!(counted(0, "target"), "0 targets");
        assert_eq!(counted(1_u64, "target"), "1 target");
        assert_eq!(counted(11, "target"), "11 targets");
        assert_eq!(named("shard", &[3]), "shard 3");
        assert_eq!(named("shard", &[3, 5]), "shards 3, 5");
    }
}

//! Policy files and price tables, as their users meet them.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod changes;
mod combinations;
mod entries;
mod examples;
mod mistakes;
mod prices;
mod provider;
mod round_trip;
mod upstreams;
mod warnings;

use weir_policy::{FileTarget, parse};
use weir_proto::v1 as wire;

const PRICES: &str = "prices.model.large = { input = 1, output = 4 }";

/// A file whose target has these keys from line 3 on, followed by a line for a priority unless they have one.
fn file(keys: &str) -> String {
    let keys = keys.replace("PRICES", PRICES);
    let priority = (!keys.contains("priority = [{")).then_some("priority = [['p', 1]]\n");
    format!(
        "[[target]]\nname = 'a'\n{keys}\n{}",
        priority.unwrap_or_default()
    )
}

/// The target of a valid file.
fn target(text: &str) -> FileTarget {
    let targets = parse(text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    let [target] = targets.try_into().unwrap();
    assert_eq!(target.mistakes(), [], "{text}");
    target
}

fn policy(keys: &str) -> wire::Policy {
    target(&file(keys)).spelt_out().unwrap()
}

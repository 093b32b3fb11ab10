//! A range of seeds, as it is typed.

use std::ops::RangeInclusive;
use std::str::FromStr;

/// At least one seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seeds(RangeInclusive<u64>);

impl Seeds {
    pub(crate) fn iter(&self) -> RangeInclusive<u64> {
        self.0.clone()
    }
}

impl FromStr for Seeds {
    type Err = String;

    fn from_str(text: &str) -> Result<Seeds, String> {
        let seed = |part: &str| {
            let wrong = |_| {
                format!(
                    "{part:?} is no seed: write N..M, N..=M or N, with numbers from 0 to {}",
                    u64::MAX
                )
            };
            part.trim().parse::<u64>().map_err(wrong)
        };
        let (first, last) = match (text.split_once("..="), text.split_once("..")) {
            (Some((first, last)), _) => (seed(first)?, Some(seed(last)?)),
            (None, Some((first, end))) => (seed(first)?, seed(end)?.checked_sub(1)),
            (None, None) => (seed(text)?, Some(seed(text)?)),
        };
        match last {
            Some(last) if first <= last => Ok(Seeds(first..=last)),
            Some(_) | None => Err("the range is empty: N..M ends before M".into()),
        }
    }
}

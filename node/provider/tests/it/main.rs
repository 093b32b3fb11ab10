//! Tests of the profiles and the parser.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
#![expect(clippy::disallowed_methods, reason = "tests have files of their own")]

mod files;
mod laws;
mod responses;

use std::collections::BTreeMap;
use weir_provider::{Parsed, Profile, Raw};

/// A response that owns its parts.
#[derive(Clone, Debug, Default)]
struct Sample {
    status: u32,
    after_us: u64,
    headers: BTreeMap<String, String>,
    error: String,
    usage: String,
    partial: bool,
}

impl Sample {
    /// Reads the lines of a case in `responses.txt`.
    fn of(text: &str) -> Sample {
        let mut sample = Sample::default();
        for line in text.lines().filter(|it| !it.starts_with('#')) {
            let (key, value) = line.split_once(' ').unwrap_or((line, ""));
            match key {
                "provider" => {}
                "status" => sample.status = value.parse().unwrap(),
                "after_us" => sample.after_us = value.parse().unwrap(),
                "error" => sample.error = value.into(),
                "usage" => sample.usage = value.into(),
                "partial" => sample.partial = true,
                header => {
                    let name = header.strip_suffix(':').expect("a header");
                    sample.headers.insert(name.into(), value.into());
                }
            }
        }
        sample
    }

    fn parse(&self, profile: &Profile) -> Parsed {
        profile.parse(&Raw {
            status: self.status,
            headers_after_us: self.after_us,
            headers: &self.headers,
            error: &self.error,
            usage: &self.usage,
            partial: self.partial,
        })
    }
}

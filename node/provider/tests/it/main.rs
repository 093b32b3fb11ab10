//! Tests of the profiles and the parser.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
#![expect(clippy::disallowed_methods, reason = "tests have files of their own")]

mod bills;
mod files;
mod laws;
mod responses;
mod usage_laws;

use std::collections::BTreeMap;
use weir_admission::Verdict;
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
    service_tier: String,
    output_bytes: Option<u64>,
    is_background: bool,
    allows_output: Option<bool>,
    verdict: Option<Verdict>,
}

impl Sample {
    /// Reads the lines of a case in `responses.txt` or `bills.txt`.
    fn of(text: &str) -> Sample {
        let mut sample = Sample::default();
        for line in text.lines().filter(|it| !it.starts_with('#')) {
            let (key, value) = line.split_once(' ').unwrap_or((line, ""));
            match key {
                "provider" | "prices" | "dimensions" | "actual" | "use_stated_cost" => {}
                "status" => sample.status = value.parse().unwrap(),
                "after_us" => sample.after_us = value.parse().unwrap(),
                "error" => sample.error = value.into(),
                "usage" => sample.usage = value.into(),
                "partial" => sample.partial = true,
                "service_tier" => sample.service_tier = value.into(),
                "output_bytes" => sample.output_bytes = Some(value.parse().unwrap()),
                "background" => sample.is_background = true,
                "allows_output" => sample.allows_output = Some(value.parse().unwrap()),
                "caller_says_ok" => sample.verdict = Some(Verdict::Ok),
                "caller_says_failed" => sample.verdict = Some(Verdict::Failed),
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
            service_tier: &self.service_tier,
            output_bytes: self.output_bytes,
            is_background: self.is_background,
            is_flex: false,
            allows_output: self.allows_output,
            verdict: self.verdict,
        })
    }
}

//! Applies a profile to a response.
//!
//! `headers` keeps those that are within bounds, `reports` finds the limits in them, with `ietf` for the structured
//! fields, and `periods` makes readings of them. `failure` gives the verdict and wait of an error, with the limits that
//! `quotas` finds in its text. [`weir_usage`] reads and weighs the tokens, since clients do that too.
//!
//! A success runs no regular expression. Nothing here reads a clock or fails: what is not understood is left out.

mod failure;
mod headers;
mod ietf;
mod periods;
mod quotas;
mod reports;

use crate::Profile;
use failure::Failure;
use headers::Headers;
use std::collections::BTreeMap;
use weir_admission::limits::{CALLER_DURATION_MAX, READINGS_MAX};
use weir_admission::{Amounts, DimensionName, Reading, Response};
use weir_usage::{Ended, Usage, json};

/// A provider's response, as a client passes it on. It may exceed the bounds in [`limits`](crate::limits).
#[derive(Clone, Copy, Debug)]
pub struct Raw<'a> {
    /// The HTTP status; 0 if none came.
    pub status: u32,
    /// Microseconds from sending the call to the headers; 0 if unknown.
    pub headers_after_us: u64,
    /// The headers about limits, and `date`, with names in any case.
    pub headers: &'a BTreeMap<String, String>,
    /// The beginning of an error's body or event, in any format.
    pub error: &'a str,
    /// The usage object as JSON.
    pub usage: &'a str,
    /// True if the body was not read to its end.
    pub partial: bool,
}

/// What a response means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parsed {
    /// The response as it goes into the log. Its reporter is 0, and it has no [`Response::violation`].
    pub response: Response,
    /// The tokens that the call used, if the response says.
    pub usage: Option<Usage>,
}

impl Parsed {
    /// The units that a policy with these dimensions counts for the call, as [`Ended::actual`] says.
    pub fn actual(&self, dimensions: &[DimensionName]) -> Amounts {
        let ended = Ended {
            usage: self.usage,
            verdict: self.response.verdict,
            is_partial: self.response.is_partial,
        };
        let actual = ended.actual(|name| dimensions.iter().find(|it| it.as_str() == name));
        let actual = actual.map(|(dimension, units)| (dimension.clone(), units));
        Amounts::new(actual.collect()).unwrap_or_default()
    }
}

impl Profile {
    /// Parses a response of this provider. What cannot be understood, or is beyond a bound, is left out.
    pub fn parse(&self, raw: &Raw<'_>) -> Parsed {
        let headers_after = Some(raw.headers_after_us).filter(|it| *it <= CALLER_DURATION_MAX);
        let headers_after = headers_after.unwrap_or(0);
        let is_served = (100..400).contains(&raw.status);
        let error = Some(failure::trimmed(raw.error)).filter(|it| !matches!(*it, "" | "null"));
        let json = error.map(failure::json_of);
        let leaves = json
            .as_deref()
            .map(|it| json::leaves(it).0)
            .unwrap_or_default();
        let mut headers = Headers::new(raw.headers, headers_after);
        headers.extend(failure::repeated_headers(self, &leaves));
        let reports = reports::find(self, &headers);
        let mut response = Response {
            headers_after,
            readings: periods::readings(self, &reports, is_served),
            ..Response::default()
        };
        if !is_served || error.is_some() {
            let failure = Failure::new(self, raw.status, error, &leaves, &headers);
            failure.explain(self, &headers, &reports, &mut response);
        }
        tidy(&mut response.readings);
        let usage = self.usage.read(raw.usage);
        let ended = Ended::new(raw.status, raw.partial, response.verdict, usage);
        let counted = self.file.dimension.iter();
        let counted =
            counted.filter_map(|(name, it)| Some((name.0.clone(), ended.counted(&it.counting())?)));
        response.is_partial = ended.is_partial;
        response.counted = Amounts::new(counted.collect()).unwrap_or_default();
        Parsed { response, usage }
    }
}

/// Leaves one valid reading for each dimension and period: that with the least room.
fn tidy(readings: &mut Vec<Reading>) {
    readings.retain(Reading::is_valid);
    let room = |it: &Reading| (it.remaining.unwrap_or(it.limit), it.limit);
    readings.sort_by(|a, b| (a.per, &a.dimension, room(a)).cmp(&(b.per, &b.dimension, room(b))));
    readings.dedup_by(|a, b| a.per == b.per && a.dimension == b.dimension);
    readings.truncate(READINGS_MAX);
}

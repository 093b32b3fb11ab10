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
use weir_admission::{Amounts, DimensionName, Reading, Response, Verdict};
use weir_usage::{COUNT_HEADER_PART, Ended, Reply, Usage, json};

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
    /// The service tier, if it is named outside the usage object.
    pub service_tier: &'a str,
    /// Of a stream, the bytes of generated text, reasoning and arguments that have arrived.
    pub output_bytes: Option<u64>,
    /// True if the call has started work that ends later.
    pub is_background: bool,
    /// True if the call has asked for the service tier `flex`, which is served only from spare capacity.
    pub is_flex: bool,
    /// Whether the call's cost has allowed for any output, if that is known.
    pub allows_output: Option<bool>,
    /// What the caller says became of the call, if that differs from the response. It changes only [`Parsed::ended`].
    pub verdict: Option<Verdict>,
}

impl Default for Raw<'_> {
    fn default() -> Self {
        static NO_HEADERS: BTreeMap<String, String> = BTreeMap::new();
        Raw {
            status: 0,
            headers_after_us: 0,
            headers: &NO_HEADERS,
            error: "",
            usage: "",
            partial: false,
            service_tier: "",
            output_bytes: None,
            is_background: false,
            is_flex: false,
            allows_output: None,
            verdict: None,
        }
    }
}

/// What a response means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parsed {
    /// The response as it goes into the log. Its reporter is 0, and it has no [`Response::violation`].
    pub response: Response,
    /// How the call has ended, for [`weir_usage::bill`].
    pub ended: Ended,
}

impl Parsed {
    /// What the call has used, if the response says.
    pub fn usage(&self) -> Option<&Usage> {
        self.ended.usage.as_ref()
    }

    /// Before version 5 of the rules, the units that a policy with these dimensions counts, as [`Ended::actual`] says.
    pub fn actual(&self, dimensions: &[DimensionName]) -> Amounts {
        let mut ended = self.ended;
        (ended.verdict, ended.is_partial) = (self.response.verdict, self.response.is_partial);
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
            // No spare capacity is no reason to slow down the calls of other tiers.
            let is_busy = matches!(response.verdict, Verdict::Throttled | Verdict::Overloaded);
            if raw.is_flex && raw.status == 429 && is_busy && response.dimension.is_none() {
                (response.verdict, response.wait) = (Verdict::Failed, 0);
            }
        }
        tidy(&mut response.readings);
        let counts = Vec::from_iter(headers.containing(COUNT_HEADER_PART));
        let mut reply = Reply {
            status: raw.status,
            // SDKs close a stream at its error event.
            is_cut: raw.partial && !(is_served && error.is_some()),
            verdict: response.verdict,
            error: raw.error,
            usage: raw.usage,
            headers: &counts,
            service_tier: raw.service_tier,
            output_bytes: raw.output_bytes,
            is_background: raw.is_background,
            allows_output: raw.allows_output,
        };
        let mut ended = self.usage.end(&reply);
        // Only an error that is known to be the first event shows that nothing was used.
        ended.is_partial |= raw.partial && (ended.has_worked() || raw.output_bytes.is_none());
        let counted = self.file.dimension.iter();
        let counted =
            counted.filter_map(|(name, it)| Some((name.0.clone(), ended.counted(&it.counting())?)));
        response.is_partial = ended.is_partial;
        response.counted = Amounts::new(counted.collect()).unwrap_or_default();
        // A caller's "failed" undoes neither a call that the provider has served and bills, nor a refusal for overload, for
        // which callers have no other outcome.
        let says_less = |it: &Verdict| {
            *it == Verdict::Failed && matches!(reply.verdict, Verdict::Ok | Verdict::Overloaded)
        };
        if let Some(verdict) = raw
            .verdict
            .filter(|it| *it != reply.verdict && !says_less(it))
        {
            reply.verdict = verdict;
            ended = self.usage.end(&reply);
        }
        Parsed { response, ended }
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

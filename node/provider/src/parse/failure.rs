//! The verdict, wait and dimension of a call that did not succeed.

use super::headers::Headers;
use super::quotas;
use super::reports::Report;
use crate::Profile;
use crate::limits::{ERROR_BYTES_MAX, MESSAGES_MAX};
use crate::profile::file::{ErrorRule, ResetMeans, ResetUnit, items};
use crate::times::{self, DAY, SECOND};
use std::borrow::Cow;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_admission::{Certainty, Micros, Response, Verdict};
use weir_usage::json::{self, Leaf};

/// The parts of an error that rules look at.
pub(super) struct Failure<'a> {
    pub(super) leaves: &'a [Leaf<'a>],
    /// Other fields may repeat the request, whose words must not decide anything.
    pub(super) messages: Vec<&'a str>,
    codes: Vec<&'a str>,
    status: u32,
}

/// True if a call was throttled while nothing remains of a limit that is known to last a day or longer.
fn has_used_up_its_day(response: &Response) -> bool {
    let mut empty = response
        .readings
        .iter()
        .filter(|it| it.remaining == Some(0));
    response.verdict == Verdict::Throttled
        && empty.any(|it| it.per >= DAY && it.per_is != Certainty::AtLeast)
}

fn header_wait(profile: &Profile, headers: &Headers<'_>) -> Option<Micros> {
    let wait = &profile.file.wait;
    let first = |names, unit| {
        let mut values = headers.values(items(names), "");
        values.find_map(|it| headers.wait(it, unit))
    };
    first(&wait.headers_ms, ResetUnit::Ms).or_else(|| first(&wait.headers, ResetUnit::S))
}

/// The part of an error that is read: its first [`ERROR_BYTES_MAX`] bytes, without a byte order mark and surrounding
/// space.
pub(super) fn trimmed(error: &str) -> &str {
    let start = error.get(..error.floor_char_boundary(ERROR_BYTES_MAX));
    start
        .unwrap_or_default()
        .trim_start_matches('\u{feff}')
        .trim()
}

/// The headers that an error has in its body.
pub(super) fn repeated_headers<'a>(
    profile: &Profile,
    leaves: &'a [Leaf<'a>],
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let objects = items(&profile.file.body.header_objects);
    let within = leaves
        .iter()
        .filter(|leaf| objects.iter().any(|it| it == leaf.place.parent));
    within.filter_map(|it| Some((it.place.key, it.text()?)))
}

/// The JSON of a body or event, with a quote to end a string that was cut off. Empty if there is none.
pub(super) fn json_of(mut text: &str) -> Cow<'_, str> {
    if text.starts_with("event:") || text.starts_with("data:") {
        text = text.split_once("data:").map_or("", |it| it.1.trim());
    }
    if !text.starts_with(['{', '[', '"']) {
        return Cow::Borrowed("");
    }
    if json::leaves(text).1 {
        return Cow::Borrowed(text);
    }
    // The cut may have split an escape, of which a pair of surrogates is the longest.
    let tail = text.floor_char_boundary(text.len().saturating_sub(12));
    let escape = text.get(tail..).and_then(|it| it.find('\\'));
    let whole = escape.and_then(|it| text.get(..tail + it)).unwrap_or(text);
    Cow::Owned(format!("{}\"", whole.trim_end_matches('\\')))
}

impl<'a> Failure<'a> {
    pub(super) fn new(
        profile: &Profile,
        status: u32,
        text: Option<&'a str>,
        leaves: &'a [Leaf<'a>],
        headers: &Headers<'a>,
    ) -> Failure<'a> {
        let body = &profile.file.body;
        // A string alone may be either.
        let within = |fields| {
            let leaves = leaves.iter();
            leaves.filter(move |it| it.place.key.is_empty() || it.is_in(items(fields)))
        };
        let messages = within(&body.message_fields).filter_map(Leaf::text);
        let mut messages: Vec<&str> = messages.take(MESSAGES_MAX).collect();
        if leaves.is_empty() {
            messages.extend(text);
        }
        let named = headers.values(items(&body.code_headers), "");
        let named = named.filter_map(|it| it.split(':').next());
        let codes = within(&body.code_fields).filter_map(Leaf::text);
        // An error within a stream has the status that it would have had as its code.
        let numbers = within(&body.code_fields).filter_map(Leaf::number);
        let own_status = numbers
            .map(|it| it as u32)
            .find(|it| (400..600).contains(it));
        Failure {
            leaves,
            messages,
            codes: named.chain(codes).collect(),
            status: own_status.filter(|_| status < 400).unwrap_or(status),
        }
    }

    /// Sets the verdict, wait and dimension of `response`, and adds the readings of the error's text.
    pub(super) fn explain(
        &self,
        profile: &Profile,
        headers: &Headers<'_>,
        reports: &[Report<'_>],
        response: &mut Response,
    ) {
        let header_wait = header_wait(profile, headers);
        let mut body_wait = self.wait(profile);
        let empty = || reports.iter().filter(|it| it.remaining == Some(0));
        let has_wait = header_wait.or(body_wait).is_some();
        let mut rules = profile.file.error.iter().map(|it| it.get_ref());
        let rule = rules.find(|rule| {
            rule.nothing_remains
                .is_none_or(|it| it == empty().next().is_some())
                && rule.has_wait.is_none_or(|it| it == has_wait)
                && self.meets(rule)
        });
        response.verdict = rule.map_or(Verdict::Failed, |it| it.verdict.into());
        let mut until_reset = None;
        if let Verdict::Throttled | Verdict::Exhausted | Verdict::TooLarge = response.verdict {
            let quota = quotas::apply(profile, self, response);
            body_wait = body_wait.filter(|wait| quota.is_none_or(|it| it.may_have(*wait)));
            if quota.is_none_or(|it| it.per.is_none()) && has_used_up_its_day(response) {
                response.verdict = Verdict::Exhausted;
            }
            let last = empty().max_by_key(|it| it.reset.map(|it| it.time));
            let dimension = quota.map(|it| it.dimension).or(last.map(|it| it.dimension));
            response.dimension = dimension.cloned();
            let windows = empty().filter(|it| it.table.reset_means != Some(ResetMeans::Full));
            until_reset = windows.filter_map(|it| Some(it.reset?.wait())).max();
        }
        let documented = rule.and_then(|it| Some(it.wait?.0));
        let named = header_wait.or(body_wait).or(until_reset);
        response.wait = named.or(documented).unwrap_or(0);
    }

    fn meets(&self, rule: &ErrorRule) -> bool {
        let has_code = |code: &String| self.codes.iter().any(|it| it.eq_ignore_ascii_case(code));
        (rule.status.is_empty() || rule.status.iter().any(|it| it.0 == self.status))
            && (rule.code.is_empty() || rule.code.iter().any(has_code))
            && rule.message.as_ref().is_none_or(|pattern| {
                let mut messages = self.messages.iter().filter(|it| !it.is_empty());
                let regex = || pattern.get_ref().compiled();
                messages.any(|it| regex().is_ok_and(|regex| regex.is_match(it.as_bytes())))
            })
    }

    /// The longest wait in the body, since some are rounded down.
    fn wait(&self, profile: &Profile) -> Option<Micros> {
        let wait = &profile.file.wait;
        let fields = self
            .leaves
            .iter()
            .filter(|it| it.is_in(items(&wait.fields)));
        let fields = fields.filter_map(|it| {
            let seconds = it.number().map(|it| (it * SECOND as f64).round() as u64);
            seconds.or_else(|| times::duration(it.text()?))
        });
        let messages = self.messages.iter().filter_map(|message| {
            let regex = wait.message.as_ref()?.get_ref().compiled().ok()?;
            let found = regex.captures(message.as_bytes())?.name("wait")?;
            let text = message.get(found.range())?;
            times::duration(text).or_else(|| times::scaled(text, SECOND))
        });
        let longest = fields.chain(messages).max().filter(|it| *it > 0);
        longest.map(|it| it.min(CALLER_DURATION_MAX))
    }
}

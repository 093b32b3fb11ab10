//! Providers whose limits change, and who answer as real ones do. Like the provider's clock, they are no hosts.

use super::record::micros;
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;
use weir_client::provider::Verdict;

/// The period of all their limits: short, so that a run sees many.
pub(super) const PERIOD_US: u64 = 2_000_000;
/// Tokens per period of a bucket, and requests per period of a window, while the limits are as usual.
const TOKENS: u64 = 400;
const REQUESTS: u64 = 4;

/// Whom a call goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Api {
    /// Counts reserved tokens in a bucket, and has OpenAI's headers and errors.
    OpenAi,
    /// Counts requests in a sliding window, and has the IETF's headers.
    Plain,
}

impl Api {
    /// The label `provider` of its calls.
    pub(super) fn host(self) -> &'static str {
        match self {
            Api::OpenAi => "api.openai.com",
            Api::Plain => "llm.example",
        }
    }
}

/// How the providers behave for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Usual,
    Halved,
    Doubled,
    /// Others use half of each limit.
    OutsideUse,
    /// The limits are halved, and neither they nor a wait are reported.
    Silent,
    Overloaded,
    Unpaid,
}

pub(super) const CHANGES: [Phase; 6] = [
    Phase::Halved,
    Phase::Doubled,
    Phase::OutsideUse,
    Phase::Silent,
    Phase::Overloaded,
    Phase::Unpaid,
];

impl Phase {
    /// The event that a call in it counts as.
    pub(super) fn event(self) -> &'static str {
        match self {
            Phase::Usual => "provider-usual",
            Phase::Halved => "provider-halved",
            Phase::Doubled => "provider-doubled",
            Phase::OutsideUse => "provider-outside-use",
            Phase::Silent => "provider-silent",
            Phase::Overloaded => "provider-overloaded",
            Phase::Unpaid => "provider-unpaid",
        }
    }

    /// A limit, and the part of it that others leave.
    fn limit(self, usual: u64) -> (u64, u64) {
        match self {
            Phase::Usual | Phase::Overloaded | Phase::Unpaid => (usual, usual),
            Phase::Halved | Phase::Silent => (usual / 2, usual / 2),
            Phase::Doubled => (2 * usual, 2 * usual),
            Phase::OutsideUse => (usual, usual / 2),
        }
    }
}

/// The tokens of a call.
#[derive(Clone, Copy)]
pub(super) struct Tokens {
    pub(super) used: u64,
    pub(super) reserved: u64,
}

/// An HTTP response, and what it is meant to say.
pub(super) struct Answer {
    pub(super) verdict: Verdict,
    pub(super) status: u16,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
}

/// What the providers have counted, by model.
#[derive(Default)]
pub(super) struct ChangingProvider {
    /// Each with its end.
    phases: Vec<(Phase, u64)>,
    begin_us: u64,
    /// When the last call came.
    now_us: u64,
    /// The tokens that are missing from a bucket, times the period, and when that was.
    buckets: BTreeMap<&'static str, (u64, u64)>,
    windows: BTreeMap<&'static str, VecDeque<u64>>,
}

impl ChangingProvider {
    /// Goes through `phases` in equal parts of this time.
    pub(super) fn plan(&mut self, phases: &[Phase], during: &Range<Duration>) {
        let (begin_us, end_us) = (micros(during.start), micros(during.end));
        let part_us = end_us.saturating_sub(begin_us) / phases.len().max(1) as u64;
        let ends = (1..).map(|number| begin_us + number * part_us);
        (self.phases, self.begin_us) = (phases.iter().copied().zip(ends).collect(), begin_us);
    }

    pub(super) fn phase(&self, now_us: u64) -> Phase {
        let mut phases = self.phases.iter();
        let current = phases.find(|(_, end_us)| (self.begin_us..*end_us).contains(&now_us));
        current.map_or(Phase::Usual, |(phase, _)| *phase)
    }

    /// Counts a call if it has room. Models that share their limits have the same `family`.
    pub(super) fn answer(
        &mut self,
        now_us: u64,
        (api, family): (Api, &'static str),
        tokens: Tokens,
    ) -> Answer {
        // Within a tick, the clock of one host may be ahead of the next one's.
        let now_us = now_us.max(self.now_us);
        self.now_us = now_us;
        let phase = self.phase(now_us);
        let (has_room, headers) = match (phase, api) {
            (Phase::Overloaded, _) => {
                return error(
                    Verdict::Overloaded,
                    503,
                    "server_is_overloaded",
                    "Try later.",
                );
            }
            (Phase::Unpaid, Api::OpenAi) => {
                let message = "You exceeded your current quota.";
                return error(Verdict::Exhausted, 429, "insufficient_quota", message);
            }
            (_, Api::OpenAi) => self.take_tokens(now_us, phase, family, tokens.reserved),
            (_, Api::Plain) => self.take_request(now_us, phase, family),
        };
        let answer = if has_room {
            served(tokens.used)
        } else {
            error(
                Verdict::Throttled,
                429,
                "rate_limit_exceeded",
                "Rate limit reached.",
            )
        };
        let headers = if phase == Phase::Silent {
            Vec::new()
        } else {
            headers
        };
        Answer { headers, ..answer }
    }

    fn take_tokens(
        &mut self,
        now_us: u64,
        phase: Phase,
        family: &'static str,
        tokens: u64,
    ) -> (bool, Vec<(&'static str, String)>) {
        let (limit, ours) = phase.limit(TOKENS);
        let (missing, at_us) = self.buckets.entry(family).or_default();
        let refill = (now_us - std::mem::replace(at_us, now_us)) * ours;
        *missing = missing.saturating_sub(refill).min(limit * PERIOD_US);
        let lacking = (*missing + tokens * PERIOD_US).saturating_sub(limit * PERIOD_US);
        if lacking == 0 {
            *missing += tokens * PERIOD_US;
        }
        let remaining = limit - missing.div_ceil(PERIOD_US);
        let mut headers = vec![
            ("x-ratelimit-limit-tokens", limit.to_string()),
            ("x-ratelimit-remaining-tokens", remaining.to_string()),
            (
                "x-ratelimit-reset-tokens",
                format!("{}ms", *missing / limit / 1_000),
            ),
        ];
        let wait_ms = (lacking > 0).then(|| (lacking / limit).div_ceil(1_000));
        headers.extend(wait_ms.map(|it| ("retry-after-ms", it.to_string())));
        (lacking == 0, headers)
    }

    fn take_request(
        &mut self,
        now_us: u64,
        phase: Phase,
        family: &'static str,
    ) -> (bool, Vec<(&'static str, String)>) {
        let (limit, ours) = phase.limit(REQUESTS);
        let window = self.windows.entry(family).or_default();
        window.retain(|at_us| at_us + PERIOD_US > now_us);
        let has_room = (window.len() as u64) < ours;
        window.extend(has_room.then_some(now_us));
        let remaining = ours.saturating_sub(window.len() as u64);
        let seconds = |us: u64| us.div_ceil(1_000_000);
        let oldest_us = window.front().copied().unwrap_or(now_us);
        let (period, reset) = (seconds(PERIOD_US), seconds(oldest_us + PERIOD_US - now_us));
        let mut headers = vec![
            (
                "RateLimit-Policy",
                format!("\"calls\";q={limit};w={period}"),
            ),
            ("RateLimit", format!("\"calls\";r={remaining};t={reset}")),
        ];
        headers.extend((!has_room).then(|| ("Retry-After", reset.to_string())));
        (has_room, headers)
    }
}

fn served(tokens: u64) -> Answer {
    let (input, output) = (tokens / 2, tokens - tokens / 2);
    let usage =
        json!({"prompt_tokens": input, "completion_tokens": output, "total_tokens": tokens});
    Answer {
        verdict: Verdict::Ok,
        status: 200,
        headers: Vec::new(),
        body: json!({"choices": [], "usage": usage}).to_string(),
    }
}

fn error(verdict: Verdict, status: u16, code: &str, message: &str) -> Answer {
    Answer {
        verdict,
        status,
        headers: Vec::new(),
        body: json!({"error": {"code": code, "message": message}}).to_string(),
    }
}

//! What users can change while the mock provider runs.

use super::limits::{ANSWER_TOKENS_MAX, PER_MINUTE_MAX, TOKEN_MS_MAX};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The limits, speed and state of the mock provider. Each model has these limits to itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// The calls that a model may start in a minute.
    pub requests_per_minute: u64,
    /// Anthropic's API has this limit twice, for input and for output.
    pub tokens_per_minute: u64,
    /// The bucket of requests holds what returns in this time. Real providers also enforce a limit per minute over
    /// shorter times.
    pub(super) burst_s: u64,
    /// Answers have from half to one and a half times this length, unless the call allows less.
    pub(super) answer_tokens: u64,
    /// The time that each token of an answer takes.
    pub(super) token_ms: u64,
    pub(super) state: Condition,
}

/// Whether the provider serves at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Condition {
    Ok,
    Overloaded,
    Unpaid,
}

impl Default for Settings {
    /// A hundred calls get 429s without Weir, even one after another, and take about 20 s with it.
    fn default() -> Settings {
        Settings {
            requests_per_minute: 300,
            tokens_per_minute: 1_000_000,
            // More than the 6 s of a minute that Weir lets start at once.
            burst_s: 10,
            answer_tokens: 30,
            token_ms: 1,
            state: Condition::Ok,
        }
    }
}

impl Settings {
    /// A copy of the settings, with those in a JSON object replaced. The error names the key and its rule.
    pub(super) fn with(mut self, changes: &[u8]) -> Result<Settings, String> {
        let changes: Map<String, Value> = serde_json::from_slice(changes).map_err(|error| {
            format!(r#"the body must be a JSON object, such as {{"state": "overloaded"}}: {error}"#)
        })?;
        for (key, value) in changes {
            let mut all = json!(self);
            all[&key] = value;
            self = serde_json::from_value(all).map_err(|error| format!("{key}: {error}"))?;
        }
        let ranges = [
            (
                "requests_per_minute",
                self.requests_per_minute,
                1,
                PER_MINUTE_MAX,
            ),
            (
                "tokens_per_minute",
                self.tokens_per_minute,
                1,
                PER_MINUTE_MAX,
            ),
            ("burst_s", self.burst_s, 1, 60),
            ("answer_tokens", self.answer_tokens, 1, ANSWER_TOKENS_MAX),
            ("token_ms", self.token_ms, 0, TOKEN_MS_MAX),
        ];
        for (key, value, least, most) in ranges {
            if !(least..=most).contains(&value) {
                return Err(format!("{key}: must be {least} to {most}"));
            }
        }
        Ok(self)
    }
}

//! The state of the mock provider, and its decision on each call.

use super::answer::Answer;
use super::bucket::Bucket;
use super::call::{Api, Body, Dimension, Excess, MockCall, Refusal, Request, invalid};
use super::limits::MODELS_MAX;
use super::settings::{Condition, Settings};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The limits of one model.
pub(super) type Buckets = Vec<(Dimension, Bucket)>;

/// A handle to the state.
#[derive(Clone)]
pub(super) struct Provider(Arc<Mutex<State>>);

struct State {
    settings: Settings,
    models: BTreeMap<(Api, String), Buckets>,
    calls: Calls,
    rng: StdRng,
}

/// What became of all calls so far.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Calls {
    served: u64,
    /// Refused for now by a limit.
    throttled: u64,
    /// Refused for any other reason.
    failed: u64,
}

/// A request that is not served.
#[derive(Debug)]
pub(super) struct Refused {
    pub(super) api: Api,
    pub(super) why: Refusal,
    /// The limits of the request's model, if one of them refused it.
    pub(super) buckets: Buckets,
}

impl Refused {
    /// A refusal for which no limit was read.
    pub(super) fn unread(api: Api, why: Refusal) -> Refused {
        let buckets = Buckets::new();
        Refused { api, why, buckets }
    }
}

impl Provider {
    pub(super) fn new() -> Provider {
        Provider(Arc::new(Mutex::new(State {
            settings: Settings::default(),
            models: BTreeMap::new(),
            calls: Calls::default(),
            // With a fixed seed, the same calls get the same answers in every run.
            rng: StdRng::seed_from_u64(0),
        })))
    }

    /// Decides a request. `read` finds the call in it, and whatever else its endpoint needs.
    pub(super) fn arrive<T>(
        &self,
        api: Api,
        body: Body,
        read: impl FnOnce(&Request) -> Result<(MockCall, T), Refusal>,
    ) -> Result<(Answer, T), Refused> {
        let call = Request::read(body).and_then(|request| read(&request));
        let state = &mut *self.lock();
        let decided = call
            .map_err(|why| Refused::unread(api, why))
            .and_then(|(call, rest)| Ok((state.decide(call, Instant::now())?, rest)));
        match decided.as_ref().map_err(|refused| &refused.why) {
            Ok(_) => state.calls.served += 1,
            Err(Refusal::Throttled(..)) => state.calls.throttled += 1,
            Err(_) => state.calls.failed += 1,
        }
        decided
    }

    pub(super) fn status(&self) -> (Settings, Calls) {
        let state = self.lock();
        (state.settings, state.calls)
    }

    /// Changes the settings that a JSON object names: all of them, or after an error none.
    pub(super) fn change(&self, changes: &[u8]) -> Result<(), String> {
        let state = &mut *self.lock();
        state.settings = state.settings.with(changes)?;
        for ((api, _), buckets) in &mut state.models {
            let earlier = std::mem::replace(buckets, full(*api, &state.settings, Instant::now()));
            for ((_, bucket), (_, earlier)) in buckets.iter_mut().zip(earlier) {
                bucket.succeed(earlier);
            }
        }
        Ok(())
    }

    /// Plain counters are valid even if a thread panicked while holding the lock.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn decide(&mut self, call: MockCall, now: Instant) -> Result<Answer, Refused> {
        let (api, settings) = (call.api, self.settings);
        match settings.state {
            Condition::Ok => {}
            Condition::Overloaded => return Err(Refused::unread(api, Refusal::Overloaded)),
            Condition::Unpaid => return Err(Refused::unread(api, Refusal::Unpaid)),
        }
        let mean = settings.answer_tokens;
        let drawn = self.rng.random_range(mean.div_ceil(2)..=mean + mean / 2);
        // Chance must not make a call too large.
        let room = settings.tokens_per_minute.saturating_sub(call.input_tokens);
        let output_tokens = drawn.min(call.max_tokens.unwrap_or(room.max(1)));
        let number = self.calls.served + 1;
        let buckets = self
            .buckets(&call, now)
            .map_err(|why| Refused::unread(api, why))?;
        if let Some(why) = refusal(&call, output_tokens, buckets) {
            let buckets = buckets.clone();
            return Err(Refused { api, why, buckets });
        }
        for (dimension, bucket) in buckets.iter_mut() {
            bucket.take(units(*dimension, &call, output_tokens));
        }
        Ok(Answer {
            number,
            call,
            output_tokens,
            is_cut: output_tokens < drawn,
            per_token: Duration::from_millis(settings.token_ms),
            buckets: buckets.clone(),
        })
    }

    /// The buckets of a call's model, as of `now`.
    fn buckets(&mut self, call: &MockCall, now: Instant) -> Result<&mut Buckets, Refusal> {
        // Full buckets are as good as new ones.
        self.models.retain(|_, buckets| {
            buckets.iter_mut().for_each(|(_, it)| it.refill(now));
            buckets.iter().any(|(_, it)| !it.reset().is_zero())
        });
        let key = (call.api, call.model.clone());
        if self.models.len() >= MODELS_MAX && !self.models.contains_key(&key) {
            let rule = format!(
                "must be one of the {MODELS_MAX} in use; the mock provider has room for no more"
            );
            return Err(invalid("model", &rule));
        }
        let new = || full(call.api, &self.settings, now);
        Ok(self.models.entry(key).or_insert_with(new))
    }
}

/// The limits of a model that nobody has called.
fn full(api: Api, settings: &Settings, now: Instant) -> Buckets {
    let requests = Bucket::new(settings.requests_per_minute, settings.burst_s, now);
    let tokens = Bucket::new(settings.tokens_per_minute, 60, now);
    let requests = (Dimension::Requests, requests);
    match api {
        Api::OpenAi => vec![requests, (Dimension::Tokens, tokens)],
        Api::Anthropic => vec![
            requests,
            (Dimension::InputTokens, tokens),
            (Dimension::OutputTokens, tokens),
        ],
    }
}

fn units(dimension: Dimension, call: &MockCall, output_tokens: u64) -> u64 {
    match dimension {
        Dimension::Requests => 1,
        Dimension::Tokens => call.input_tokens.saturating_add(output_tokens),
        Dimension::InputTokens => call.input_tokens,
        Dimension::OutputTokens => output_tokens,
    }
}

/// Why a call does not fit: a limit that it may exceed by itself, or else the one with the longest wait.
fn refusal(call: &MockCall, output_tokens: u64, buckets: &Buckets) -> Option<Refusal> {
    let needs = |output_tokens| {
        buckets.iter().map(move |(dimension, bucket)| {
            let excess = Excess {
                model: call.model.clone(),
                dimension: *dimension,
                limit: bucket.limit(),
                used: bucket.limit() - bucket.remaining(),
                requested: units(*dimension, call, output_tokens),
            };
            (bucket, excess)
        })
    };
    let mut at_most = needs(call.max_tokens.unwrap_or(output_tokens));
    if let Some((_, excess)) = at_most.find(|(_, it)| it.requested > it.limit) {
        return Some(Refusal::TooLarge(excess));
    }
    let waits = needs(output_tokens).map(|(bucket, it)| (bucket.fits_in(it.requested), it));
    let (wait, excess) = waits.max_by_key(|(wait, _)| *wait)?;
    (!wait.is_zero()).then_some(Refusal::Throttled(excess, wait))
}

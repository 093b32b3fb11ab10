//! The provider of one model. It counts calls when they arrive, and not those that it refuses.

use super::dialect::LimitState;
use super::{CALL_TOKENS, Excess, Headers, Load};
use crate::fleet::names::valid;
use crate::fleet::random::Random;
use crate::fleet::{MS, SECOND};
use std::collections::VecDeque;
use weir_admission::{
    Amounts, Certainty, DimensionName, Micros, ProviderCounts, ProviderWindow, Reading, Response,
    Verdict,
};

/// The time that a refusal takes.
pub(super) const REFUSAL_TAKES: Micros = 100 * MS;

/// The tokens of a call.
#[derive(Clone, Copy, Default)]
pub(super) struct Tokens {
    pub(super) input: u64,
    pub(super) output: u64,
}

impl Tokens {
    /// The most that a call produces.
    pub(super) const OUTPUT_MAX: u64 = 600;

    pub(super) fn draw(random: &mut Random) -> Tokens {
        Tokens {
            input: (160 + random.exponential(660)).min(2_400),
            output: (40 + random.exponential(165)).min(Tokens::OUTPUT_MAX),
        }
    }

    pub(super) fn units(self, dimension: &str) -> u64 {
        match dimension {
            DimensionName::REQUESTS => 1,
            DimensionName::INPUT_TOKENS => self.input,
            DimensionName::OUTPUT_TOKENS => self.output,
            _ => self.input + self.output,
        }
    }

    pub(super) fn amounts(self) -> Amounts {
        let all =
            DimensionName::OF_PROVIDERS.map(|it| (valid(DimensionName::new(it)), self.units(it)));
        valid(Amounts::new(all.into()))
    }
}

/// The use of one limit.
#[derive(Default)]
struct Counter {
    used: f64,
    counted_at: Micros,
    log: VecDeque<(Micros, u64)>,
}

pub(super) struct Provider<'a> {
    load: &'a Load,
    /// Its limits are halved this many times.
    halvings: usize,
    /// How far its fixed windows have got at time 0.
    phase: Micros,
    /// For tokens, and then for the load's other limits.
    counters: Vec<Counter>,
    /// When it has worked off all that it has accepted.
    busy_until: Micros,
}

impl<'a> Provider<'a> {
    pub(super) fn new(load: &'a Load, model: usize, random: &mut Random) -> Provider<'a> {
        Provider {
            load,
            halvings: model,
            phase: match load.first_reset {
                Some(reset) => load.period - reset,
                None => random.draw(&(0..=load.period - 1)),
            },
            counters: Vec::from_iter((0..=load.others.len()).map(|_| Counter::default())),
            busy_until: 0,
        }
    }

    /// Its limits at a time, by dimension.
    pub(super) fn limits(&self, now: Micros) -> Vec<(&'static str, u64)> {
        let tokens = [(DimensionName::TOKENS, (self.load.limit)(now))];
        let all = tokens.iter().chain(self.load.others);
        all.map(|(name, limit)| (*name, limit >> self.halvings))
            .collect()
    }

    /// Answers a call of ours, and says for how long that waits in its queue.
    pub(super) fn call(
        &mut self,
        now: Micros,
        tokens: Tokens,
        random: &mut Random,
    ) -> (Response, Micros) {
        let refused = |verdict| Response {
            verdict,
            counted: nothing(),
            ..Response::default()
        };
        if let Some((verdict, percent)) = (self.load.failure)(now)
            && random.draw(&(0..=99)) < percent
        {
            return (refused(verdict), 0);
        }
        let queued = self.busy_until.saturating_sub(now);
        if let Some((capacity, excess)) = self.load.capacity {
            if excess == Excess::Shed && queued >= SECOND {
                return (refused(Verdict::Overloaded), 0);
            }
            self.busy_until =
                now + queued + (tokens.input + tokens.output) * self.load.period / capacity(now);
        }
        let mut response = match self.count(now, tokens) {
            None => Response {
                counted: tokens.amounts(),
                ..Response::default()
            },
            Some((wait, dimension)) => Response {
                wait: whole_seconds(wait) * u64::from(self.load.retry_after),
                dimension: self
                    .load
                    .names_dimension
                    .then(|| valid(DimensionName::new(dimension))),
                ..refused(Verdict::Throttled)
            },
        };
        let is_refused = response.verdict == Verdict::Throttled;
        if self.load.headers == Headers::All || (self.load.headers == Headers::In429s && is_refused)
        {
            response.readings = match self.load.dialect {
                Some(dialect) => dialect.readings(now, !is_refused, &self.states(now)),
                None => self.readings(now),
            };
        }
        (response, queued)
    }

    /// Counts a call if all limits have room. Otherwise returns the longest wait, with its dimension.
    pub(super) fn count(&mut self, now: Micros, tokens: Tokens) -> Option<(Micros, &'static str)> {
        let (limits, window, reset) = (self.limits(now), self.load.window, self.reset(now));
        let (period, mut longest) = (self.load.period, None);
        for (counter, &(dimension, limit)) in self.counters.iter_mut().zip(&limits) {
            counter.expire(now, (window, period), limit, reset);
            let lack = counter.used + tokens.units(dimension) as f64 - limit as f64;
            let wait = (lack > 0.0).then(|| match window {
                ProviderWindow::Sliding => counter.freed_at(lack, period).saturating_sub(now),
                ProviderWindow::Bucket => (lack * period as f64 / limit as f64) as Micros,
                ProviderWindow::Fixed => reset,
            });
            longest = longest.max(wait.map(|wait| (wait, dimension)));
        }
        for (counter, (dimension, _)) in self.counters.iter_mut().zip(limits) {
            if longest.is_none() {
                counter.add(now, window, tokens.units(dimension));
            }
        }
        longest
    }

    /// The time until its fixed windows end.
    fn reset(&self, now: Micros) -> Micros {
        self.load.period - (now + self.phase) % self.load.period
    }

    /// What its headers tell of each limit. A bucket resets when it is full, and a sliding window when its oldest call leaves.
    fn states(&self, now: Micros) -> Vec<LimitState> {
        let period = self.load.period;
        let limits = self.limits(now).into_iter().zip(&self.counters);
        let state = |((dimension, limit), counter): ((&'static str, u64), &Counter)| LimitState {
            dimension,
            limit,
            remaining: (limit as f64 - counter.used) as u64,
            reset: match self.load.window {
                ProviderWindow::Fixed => self.reset(now),
                ProviderWindow::Bucket => (counter.used * period as f64 / limit as f64) as Micros,
                ProviderWindow::Sliding => counter.freed_at(0.0, period) - now,
            },
        };
        limits.map(state).collect()
    }

    /// What remains of tokens is rounded to a mean call, and resets to whole seconds.
    fn readings(&self, now: Micros) -> Vec<Reading> {
        let limits = self.limits(now).into_iter().zip(&self.counters);
        let reading = |((dimension, limit), counter): ((&str, u64), &Counter)| {
            let rounding = if dimension == DimensionName::REQUESTS {
                1
            } else {
                CALL_TOKENS
            };
            let remaining =
                ((limit as f64 - counter.used) / rounding as f64).round() as u64 * rounding;
            Reading {
                dimension: valid(DimensionName::new(dimension)),
                per: self.load.period,
                per_is: Certainty::Stated,
                window: self.load.window,
                counts: ProviderCounts::Use,
                limit,
                remaining: Some(remaining.min(limit)),
                reset: Some(whole_seconds(self.reset(now))),
                rounding,
            }
        };
        limits.map(reading).collect()
    }
}

impl Counter {
    fn expire(
        &mut self,
        now: Micros,
        (window, period): (ProviderWindow, Micros),
        limit: u64,
        reset: Micros,
    ) {
        let passed = now - std::mem::replace(&mut self.counted_at, now);
        match window {
            ProviderWindow::Sliding => {
                while let Some((_, units)) = self.log.pop_front_if(|(at, _)| *at + period <= now) {
                    self.used -= units as f64;
                }
            }
            ProviderWindow::Bucket => {
                let refilled = passed as f64 * limit as f64 / period as f64;
                self.used = (self.used - refilled).clamp(0.0, limit as f64);
            }
            ProviderWindow::Fixed if passed > period - reset => self.used = 0.0,
            ProviderWindow::Fixed => {}
        }
    }

    fn add(&mut self, now: Micros, window: ProviderWindow, units: u64) {
        self.used += units as f64;
        if window == ProviderWindow::Sliding {
            self.log.push_back((now, units));
        }
    }

    /// When this many units have left the log.
    fn freed_at(&self, mut lack: f64, period: Micros) -> Micros {
        let last = self.log.iter().find(|(_, units)| {
            lack -= *units as f64;
            lack <= 0.0
        });
        last.map_or(self.counted_at, |(at, _)| *at) + period
    }
}

/// No units in any dimension.
pub(super) fn nothing() -> Amounts {
    let all = DimensionName::OF_PROVIDERS.map(|it| (valid(DimensionName::new(it)), 0));
    valid(Amounts::new(all.into()))
}

fn whole_seconds(time: Micros) -> Micros {
    time.next_multiple_of(SECOND)
}

//! A provider that refuses the calls beyond its cap of tokens. It shares no code with the rules.

use super::Cap;
use std::collections::{BTreeMap, VecDeque};
use weir_admission::{Kind, Micros};

/// Output that is counted as it is produced comes in this many parts.
const CHUNKS: u64 = 16;

/// How a provider enforces a cap of tokens.
#[derive(Clone, Copy, Debug)]
pub struct Referee {
    /// Its window slides, or it has a bucket that holds one cap. The policy says the same.
    pub kind: Kind,
    /// When it counts a call's output. It counts the input on arrival.
    pub counts: Counts,
    /// What it says with a 429, which holds the target. Without that, the caller just reports that it has used nothing,
    /// so the next call takes the same room and is refused too.
    pub retry_after: Option<Micros>,
}

/// When a provider counts output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Counts {
    /// When the call arrives, as if it knew the answer.
    Arrival,
    /// While the call runs.
    Produced,
    /// When the call ends.
    End,
}

impl Counts {
    /// The earliest first.
    pub const ALL: [Counts; 3] = [Counts::Arrival, Counts::Produced, Counts::End];

    /// The name of its row in a table.
    pub fn name(self) -> &'static str {
        match self {
            Counts::Arrival => "on arrival",
            Counts::Produced => "as it is produced",
            Counts::End => "at the end",
        }
    }
}

/// What a call asks of the provider.
#[derive(Clone, Copy, Default)]
pub(super) struct Work {
    pub(super) input: u64,
    pub(super) output: u64,
    pub(super) service: Micros,
}

/// What a provider has counted.
pub(super) struct Tally {
    referee: Referee,
    cap: Cap,
    now: Micros,
    /// Tokens that it has yet to count, by when it will.
    coming: BTreeMap<Micros, u64>,
    /// Those in a sliding window, the oldest first.
    window: VecDeque<(Micros, u64)>,
    /// Their sum, or what a bucket lacks. It can exceed the cap, because output is never refused.
    used: f64,
}

impl Tally {
    pub(super) fn new(referee: Referee, cap: Cap) -> Tally {
        Tally {
            referee,
            cap,
            now: 0,
            coming: BTreeMap::new(),
            window: VecDeque::new(),
            used: 0.0,
        }
    }

    /// Counts a call, unless what is known of it now exceeds the cap. Calls come in the order of their times.
    pub(super) fn accepts(&mut self, now: Micros, work: Work) -> bool {
        while let Some(next) = self.coming.first_entry().filter(|it| *it.key() <= now) {
            let (at, tokens) = next.remove_entry();
            self.count(at, tokens);
        }
        self.advance(now);
        let (known, chunks) = match self.referee.counts {
            Counts::Arrival => (work.input + work.output, 0),
            Counts::Produced => (work.input, CHUNKS),
            Counts::End => (work.input, 1),
        };
        if self.used + known as f64 > self.cap.units as f64 {
            return false;
        }
        self.count(now, known);
        for chunk in 1..=chunks {
            let at = now + work.service * chunk / chunks;
            let tokens = work.output * chunk / chunks - work.output * (chunk - 1) / chunks;
            *self.coming.entry(at).or_default() += tokens;
        }
        true
    }

    fn count(&mut self, at: Micros, tokens: u64) {
        self.advance(at);
        self.used += tokens as f64;
        match self.referee.kind {
            Kind::Sliding => self.window.push_back((at, tokens)),
            Kind::Bucket => {}
        }
    }

    fn advance(&mut self, now: Micros) {
        let Cap { units, per, .. } = self.cap;
        match self.referee.kind {
            Kind::Sliding => {
                while let Some((_, tokens)) = self.window.pop_front_if(|(at, _)| *at + per <= now) {
                    self.used -= tokens as f64;
                }
            }
            Kind::Bucket => {
                let refilled = (now - self.now) as f64 * units as f64 / per as f64;
                self.used = (self.used - refilled).max(0.0);
            }
        }
        self.now = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::{SECOND, loads};

    #[test]
    fn output_takes_room_from_when_it_is_counted() {
        // What fits under 200 tokens a minute at 5, 11, 66 and 71 s, after a call of 20 and 160 tokens that takes 10 s.
        for (kind, counts, rooms) in [
            (Kind::Sliding, Counts::Arrival, [20, 20, 200, 200]),
            (Kind::Sliding, Counts::Produced, [100, 20, 130, 200]),
            (Kind::Sliding, Counts::End, [180, 20, 40, 200]),
            (Kind::Bucket, Counts::Arrival, [36, 56, 200, 200]),
            (Kind::Bucket, Counts::End, [196, 43, 200, 200]),
        ] {
            for (second, room) in [5, 11, 66, 71].into_iter().zip(rooms) {
                let mut tally = Tally::new(
                    Referee {
                        kind,
                        counts,
                        retry_after: None,
                    },
                    loads::tokens(200, 60),
                );
                let work = |input, output| Work {
                    input,
                    output,
                    service: 10 * SECOND,
                };
                assert!(tally.accepts(0, work(20, 160)));
                let fits = [room + 1, room].map(|it| tally.accepts(second * SECOND, work(it, 0)));
                assert_eq!(fits, [false, true], "{kind:?}, {counts:?}, at {second} s");
            }
        }
    }
}

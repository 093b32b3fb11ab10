//! The canonical encoding of a meter.
//!
//! The limit comes first, and its kind says what follows. The released formats have the fields of both kinds for every
//! meter: a bucket stores that it has no log, and a sliding limit that it has set nothing aside. Decoding accepts nothing
//! else there.

use super::pacer::Pacer;
use super::pause::Pause;
use super::window::Window;
use super::{Bucket, Counter, Meter, Sliding};
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, canonical};
use crate::meters::margin::Margin;
use crate::types::time::Time;
use crate::{Kind, Limit};
use std::collections::BTreeMap;

/// The fields of a meter, in the order of their bytes.
struct Stored {
    limit: Limit,
    dimension_index: usize,
    margin: Margin,
    pacer: Pacer,
    window: Option<Window>,
    aside: BTreeMap<Time, u64>,
    last_late: Time,
    unknown_until: Option<Time>,
    lent: u64,
    by_ends: Option<Box<Window>>,
    /// The pace, in units per period; `None` if it equals the cap.
    pace: Option<u64>,
    pause: Option<Pause>,
}

canonical!(Stored { limit, dimension_index, margin, pacer, window; V2: aside, last_late, unknown_until; V3: lent; V4: by_ends, pace; V6: pause });

impl Canonical for Meter {
    fn put(&self, out: &mut Writer) {
        // A meter is small, and a copy keeps one list of fields for both directions.
        let (pacer, window, by_ends, pause, aside) = match self.counter.clone() {
            Counter::Sliding(Sliding {
                pacer,
                window,
                by_ends,
                pause,
            }) => (pacer, Some(window), by_ends, pause, BTreeMap::new()),
            Counter::Bucket(Bucket { pacer, aside }) => (pacer, None, None, None, aside),
        };
        let stored = Stored {
            limit: self.limit().clone(),
            dimension_index: self.dimension_index,
            margin: self.spec.margin,
            pacer,
            window,
            aside,
            last_late: self.last_late,
            unknown_until: self.unknown_until,
            lent: self.lent,
            by_ends,
            pace: Some(self.spec.pace).filter(|pace| *pace != self.limit().cap),
            pause,
        };
        stored.put(out);
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let Stored {
            limit,
            dimension_index,
            margin,
            pacer,
            window,
            aside,
            last_late,
            unknown_until,
            lent,
            by_ends,
            pace,
            pause,
        } = Stored::take(from)?;
        let counter = match limit.kind {
            Kind::Sliding => window
                .filter(|_| aside.is_empty())
                .filter(|window| {
                    by_ends
                        .as_ref()
                        .is_none_or(|log| log.period() == window.period())
                })
                .map(|window| {
                    Counter::Sliding(Sliding {
                        pacer,
                        window,
                        by_ends,
                        pause,
                    })
                }),
            Kind::Bucket => (window.is_none() && by_ends.is_none() && pause.is_none())
                .then_some(Counter::Bucket(Bucket { pacer, aside })),
        };
        let counter = counter.ok_or_else(|| from.expected("the use of this kind of limit"))?;
        if pace.is_some_and(|pace| pace >= limit.cap) {
            return Err(from.expected("a pace below the cap"));
        }
        let mut spec = counter.spec(limit, margin);
        spec.pace = pace.unwrap_or(spec.pace);
        Ok(Meter {
            spec,
            dimension_index,
            counter,
            last_late,
            unknown_until,
            lent,
        })
    }
}

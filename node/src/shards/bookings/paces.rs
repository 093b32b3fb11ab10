//! How fast each model generates, by which a call is billed whose end nobody has seen. A model may reason for minutes without any
//! text. A new leader learns anew, since the result is only an estimate.

use crate::limits::{PACE_MEMORY, PACE_SAMPLE_MIN, PACE_WITHIN, PACES_MAX};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use weir_admission::limits::OUTPUT_PER_SECOND;
use weir_admission::{LabelValue, TargetName};
use weir_usage::{Ended, Ending};

/// What is known of how one call has run.
#[derive(Clone, Copy)]
pub(crate) struct Course {
    pub(crate) lasted: Duration,
    /// The most tokens that it may generate.
    pub(crate) most: u64,
    /// False if its caller is confined, and so teaches nothing.
    pub(crate) is_trusted: bool,
}

/// Tokens of output a second, for each target and model.
#[derive(Default)]
pub(crate) struct Paces(Mutex<BTreeMap<(TargetName, LabelValue), f64>>);

impl Paces {
    /// Learns from a call. If its end is unseen, it gets the output of its time instead.
    pub(crate) fn apply(
        &self,
        (target, model): (&TargetName, &LabelValue),
        Course {
            lasted,
            most,
            is_trusted,
        }: Course,
        ended: &mut Ended,
    ) {
        let served = ended
            .usage
            .filter(|_| is_trusted && ended.ending == Ending::Served);
        let (lasted_min, tokens_min) = PACE_SAMPLE_MIN;
        let sample = served
            .map(|it| it.output)
            .filter(|it| lasted >= lasted_min && *it >= tokens_min);
        if sample.is_none() && !matches!(ended.ending, Ending::Cut | Ending::NoResponse) {
            return;
        }
        let mut paces = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (key, seconds) = ((target.clone(), model.clone()), lasted.as_secs_f64());
        let Some(tokens) = sample else {
            let pace = paces.get(&key).copied().unwrap_or(OUTPUT_PER_SECOND as f64);
            return ended.assume_output(most.min((pace * seconds) as u64));
        };
        if paces.len() >= PACES_MAX && !paces.contains_key(&key) {
            paces.pop_first();
        }
        let seen = (tokens as f64 / seconds).clamp(PACE_WITHIN.0, PACE_WITHIN.1);
        let pace = paces.entry(key).or_insert(seen);
        *pace += (seen - *pace) / PACE_MEMORY;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_admission::{Amounts, Verdict};
    use weir_usage::{Usage, bill};

    #[test]
    fn an_unseen_end_gets_its_time_at_its_own_models_pace_up_to_its_maximum() {
        let (paces, target) = (Paces::default(), TargetName::new("llm").unwrap());
        let apply = |model, seconds, most, mut ended| {
            let key = (&target, &LabelValue::new(model).unwrap());
            paces.apply(
                key,
                Course {
                    lasted: Duration::from_secs(seconds),
                    most,
                    is_trusted: true,
                },
                &mut ended,
            );
            bill(Some(&ended), &Amounts::default(), &[], None)
                .billing
                .output
        };
        let mut usage = Usage::default();
        (usage.input, usage.output) = (10, 2_000);
        assert_eq!(
            apply(
                "quick",
                10,
                4_000,
                Ended::new(200, false, Verdict::Ok, Some(usage))
            ),
            None
        );
        let cut = Ended::new(200, true, Verdict::Ok, None);
        assert_eq!(apply("quick", 3, 4_000, cut), Some(600));
        assert_eq!(apply("quick", 30, 4_000, cut), Some(4_000));
        assert_eq!(apply("other", 3, 4_000, cut), Some(150));
    }
}

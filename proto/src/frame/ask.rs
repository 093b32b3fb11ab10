//! Reads a usual ask straight into the type of the rules. It gives up on any other, also on an invalid one, and leaves it
//! to [`convert::admit`](crate::convert::admit) to say what is wrong.

use super::reader::{Value, fields, label, once, text, unchecked_units};
use crate::convert::RequestContext;
use crate::convert::call::admit::{is_valid, valid_labels};
use crate::name_cache::NameCache;
use weir_admission::limits::{DIMENSIONS_MAX, LABELS_MAX};
use weir_admission::{Admit, Amounts, DimensionName, Labels, first_control, is_printable_ascii};

/// Reads the asks of a frame.
#[derive(Default)]
pub(super) struct AskReader {
    cost: Entries,
    cost_max: Entries,
}

impl AskReader {
    /// The ask in a [`v1::AdmitRequest`](crate::v1::AdmitRequest), if it is valid, and its names and dimensions are ASCII. One
    /// `with_remaining` is left to prost, since the type of the rules has no place for that. So is a routed one, whose
    /// fields have keys of two bytes.
    #[inline(always)]
    pub(super) fn read(
        &mut self,
        message: &[u8],
        names: &mut NameCache,
        context: RequestContext<'_>,
    ) -> Option<Box<Admit>> {
        let [mut target, mut tenant, mut priority, mut admission_id] = [None; 4];
        let (mut attempt, mut ask, mut deadline, mut answer_within, mut calls) = (0, 0, 0, 0, 0);
        let (mut dry_run, mut wake, mut labels) = (false, false, Vec::new());
        self.cost.0.clear();
        self.cost_max.0.clear();
        fields(message, |field, value| {
            match (field, value) {
                (1, Value::Bytes(bytes)) => once(&mut target, bytes)?,
                (2, Value::Bytes(bytes)) => once(&mut tenant, bytes)?,
                (3, Value::Bytes(bytes)) => once(&mut priority, bytes)?,
                (4, Value::Bytes(bytes)) => once(&mut admission_id, bytes)?,
                (5, Value::Fixed(number)) => attempt = number,
                (6, Value::Number(number)) => ask = number.try_into().ok()?,
                (7, Value::Bytes(entry)) => self.cost.add(entry, names)?,
                (8, Value::Bytes(entry)) => self.cost_max.add(entry, names)?,
                (9, Value::Bytes(entry)) if labels.len() < LABELS_MAX => labels.push(label(entry)?),
                (10, Value::Number(us)) => deadline = us,
                (11, Value::Number(flag)) => dry_run = flag != 0,
                (12, Value::Number(flag)) => wake = flag != 0,
                (13, Value::Number(us)) => answer_within = us,
                (14, Value::Number(number)) => calls = number.try_into().ok()?,
                _ => return None,
            }
            Some(())
        })?;
        let (labels, labels_digest) = if labels.is_empty() {
            (Labels::NONE, 0)
        } else {
            labels.sort_unstable();
            labels
                .is_sorted_by(|one, next| one.0 < next.0)
                .then_some(())?;
            valid_labels(names, labels.as_slice())?
        };
        let admit = Box::new(Admit {
            target: names.targets.ascii(target?)?,
            tenant: names.tenants.ascii(tenant?)?,
            principal: context.principal.clone(),
            priority: names.priorities.ascii(priority?)?,
            admission_id: admission_id.filter(|id| is_text(id))?.into(),
            attempt,
            ask,
            cost: self.cost.take()?,
            cost_max: self.cost_max.take()?,
            labels_digest,
            deadline: (deadline > 0).then_some(deadline),
            dry_run,
            wake,
            answer_within,
            labels,
            calls,
            routing: None,
            asker: Default::default(),
        });
        is_valid(&admit, context).then_some(admit)
    }
}

/// True for UTF-8 without control characters.
fn is_text(bytes: &[u8]) -> bool {
    is_printable_ascii(bytes) || text(bytes).is_some_and(|it| first_control(it).is_none())
}

/// Collects the entries of a `map<string, uint64>`, whose number is known only at the end of its message.
#[derive(Default)]
struct Entries(Vec<(DimensionName, u64)>);

impl Entries {
    fn add(&mut self, entry: &[u8], names: &mut NameCache) -> Option<()> {
        let (dimension, units) = unchecked_units(entry)?;
        let dimension = names.dimensions.ascii(dimension)?;
        (self.0.len() < DIMENSIONS_MAX).then(|| self.0.push((dimension, units)))
    }

    /// Moves the entries into a list of their exact size, and keeps the buffer for the next ask.
    #[inline(always)]
    fn take(&mut self) -> Option<Amounts> {
        if self.0.is_empty() {
            return Some(Amounts::default());
        }
        Amounts::new(self.0.split_off(0)).ok()
    }
}

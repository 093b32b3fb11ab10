//! The names, costs, labels and id of a call, which its clones and attempts share.

use super::upstreams::Routing;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use weir_admission::first_control;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::{
    ADMISSION_ID_BYTES_MAX, DIMENSIONS_MAX, LABELS_MAX, NAME_BYTES_MAX, UNITS_MAX,
};
use weir_proto::frame::CallTerms;
use weir_proto::v1::AdmitRequest;

/// Dimensions that a new call has room for: requests, input and output tokens, and one more.
const DIMENSIONS_USUAL: usize = 4;

/// A random id is drawn on first use, so that a simulated client can draw it from its seed, and a prepaid call never does.
/// Clones share it, also those that were made or changed before that.
#[derive(Clone, Debug)]
pub(super) struct Terms {
    shared: Arc<Shared>,
    given_id: Option<Arc<String>>,
}

#[derive(Clone, Debug)]
struct Shared {
    fields: Fields,
    /// Hexadecimal digits.
    drawn_id: OnceLock<[u8; 32]>,
    /// Set in a changed clone: the first of its kind, which has the id.
    original: Option<Arc<Shared>>,
}

/// The [`CallTerms`] of a call, not yet checked.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Fields {
    target: String,
    tenant: String,
    priority: String,
    pub(super) cost: ByName<u64>,
    pub(super) cost_max: ByName<u64>,
    pub(super) labels: ByName<String>,
    pub(super) calls: u32,
    pub(super) with_remaining: bool,
    pub(super) sends_heartbeats: bool,
    /// `None` if the call says nothing about upstreams.
    pub(super) routing: Option<Box<Routing>>,
}

/// A map with a few entries, in order of their names. A tree takes longer to build and to drop.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ByName<V>(Vec<(String, V)>);

impl Terms {
    #[inline]
    pub(super) fn new(fields: Fields) -> Terms {
        let shared = Shared {
            fields,
            drawn_id: OnceLock::new(),
            original: None,
        };
        Terms {
            shared: Arc::new(shared),
            given_id: None,
        }
    }

    #[inline]
    pub(super) fn to_mut(&mut self) -> &mut Fields {
        if Arc::strong_count(&self.shared) > 1 {
            self.part_from_clones();
        }
        &mut Arc::make_mut(&mut self.shared).fields
    }

    fn part_from_clones(&mut self) {
        self.shared = Arc::new(Shared {
            fields: self.shared.fields.clone(),
            drawn_id: OnceLock::new(),
            original: Some(self.original().clone()),
        });
    }

    fn original(&self) -> &Arc<Shared> {
        self.shared.original.as_ref().unwrap_or(&self.shared)
    }

    pub(super) fn set_id(&mut self, id: String) {
        self.given_id = Some(Arc::new(id));
    }

    /// Draws the id, unless there is one.
    pub(super) fn draw_id(&self, draw: impl FnOnce() -> u128) {
        if self.given_id.is_none() {
            self.original().drawn_id.get_or_init(|| hexadecimal(draw()));
        }
    }

    /// The call's id; empty if it is yet to be drawn.
    pub(super) fn id(&self) -> &str {
        std::str::from_utf8(self.id_bytes().unwrap_or_default()).unwrap_or_default()
    }

    /// The call's id as bytes; `None` if it is yet to be drawn.
    pub(super) fn id_bytes(&self) -> Option<&[u8]> {
        match &self.given_id {
            Some(id) => Some(id.as_bytes()),
            None => self.original().drawn_id.get().map(|id| id.as_slice()),
        }
    }

    /// An ask without attempt and number.
    pub(super) fn ask(&self) -> AdmitRequest {
        let routing = self.routing.as_deref().cloned().unwrap_or_default();
        AdmitRequest {
            target: self.target.clone(),
            tenant: self.tenant.clone(),
            priority: self.priority.clone(),
            admission_id: self.id().to_owned(),
            cost: self.cost.to_map(),
            cost_max: self.cost_max.to_map(),
            labels: self.labels.to_map(),
            calls: self.calls,
            with_remaining: self.with_remaining,
            sends_heartbeats: self.sends_heartbeats,
            upstreams: routing.upstreams,
            avoid: routing.avoid,
            affinity: routing.affinity,
            ..AdmitRequest::default()
        }
    }

    /// True if all but the target is certainly valid. It takes a fraction of the time of the check that says what is wrong,
    /// to which it leaves routed calls.
    pub(super) fn is_plainly_valid(&self) -> bool {
        let fits = |text: &str, bytes_max| text.len() <= bytes_max && first_control(text).is_none();
        let is_name = |text: &str| !text.is_empty() && fits(text, NAME_BYTES_MAX);
        let is_amount = |(name, units): (&str, u64)| is_name(name) && units <= UNITS_MAX;
        let is_bound = |(name, most)| self.cost().all(|it| it.0 != name || it.1 <= most);
        let is_label = |(name, value): (&str, &str)| is_name(name) && fits(value, NAME_BYTES_MAX);
        let is_id = |id: &String| !id.is_empty() && fits(id, ADMISSION_ID_BYTES_MAX);
        is_name(&self.tenant)
            && fits(&self.priority, NAME_BYTES_MAX)
            && self.given_id.as_deref().is_none_or(is_id)
            && self.cost().len() + self.cost_max().len() <= DIMENSIONS_MAX
            && self.cost().all(is_amount)
            && self.cost().any(|(_, units)| units > 0)
            && self.cost_max().all(|it| is_amount(it) && is_bound(it))
            && self.labels().len() <= LABELS_MAX
            && self.labels().all(is_label)
            && self.routing.is_none()
    }
}

impl Deref for Terms {
    type Target = Fields;

    fn deref(&self) -> &Fields {
        &self.shared.fields
    }
}

impl PartialEq for Terms {
    /// Draws nothing: an id that is yet to be drawn will equal only that of its clones.
    fn eq(&self, other: &Terms) -> bool {
        let has_same_id = match (self.id_bytes(), other.id_bytes()) {
            (None, None) => Arc::ptr_eq(self.original(), other.original()),
            (own, other) => own == other,
        };
        has_same_id && self.shared.fields == other.shared.fields
    }
}

impl Fields {
    /// The fields of a call that has no costs or labels yet.
    #[inline]
    pub(super) fn new(target: String, tenant: String, priority: String) -> Fields {
        Fields {
            target,
            tenant,
            priority,
            cost: ByName(Vec::with_capacity(DIMENSIONS_USUAL)),
            ..Fields::default()
        }
    }
}

impl From<AdmitRequest> for Fields {
    fn from(ask: AdmitRequest) -> Fields {
        let routing = Routing {
            upstreams: ask.upstreams,
            avoid: ask.avoid,
            affinity: ask.affinity,
        };
        Fields {
            target: ask.target,
            tenant: ask.tenant,
            priority: ask.priority,
            cost: ByName(Vec::from_iter(ask.cost)),
            cost_max: ByName(Vec::from_iter(ask.cost_max)),
            labels: ByName(Vec::from_iter(ask.labels)),
            calls: ask.calls,
            with_remaining: ask.with_remaining,
            sends_heartbeats: ask.sends_heartbeats,
            routing: (routing != Routing::default()).then(|| Box::new(routing)),
        }
    }
}

impl CallTerms for Fields {
    fn target(&self) -> &str {
        &self.target
    }

    fn tenant(&self) -> &str {
        &self.tenant
    }

    fn priority(&self) -> &str {
        &self.priority
    }

    fn cost(&self) -> impl ExactSizeIterator<Item = (&str, u64)> {
        self.cost.iter().map(|(name, units)| (name, *units))
    }

    fn cost_max(&self) -> impl ExactSizeIterator<Item = (&str, u64)> {
        self.cost_max.iter().map(|(name, units)| (name, *units))
    }

    fn labels(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.labels.iter().map(|(name, value)| (name, &**value))
    }

    fn dry_run(&self) -> bool {
        false
    }

    fn calls(&self) -> u32 {
        self.calls
    }

    fn sends_heartbeats(&self) -> bool {
        self.sends_heartbeats
    }

    fn with_remaining(&self) -> bool {
        self.with_remaining
    }

    fn routing(&self) -> Option<(&[String], &[String], u64)> {
        let it = self.routing.as_deref()?;
        Some((it.upstreams.as_slice(), it.avoid.as_slice(), it.affinity))
    }
}

impl<V: Clone> ByName<V> {
    /// Replaces an entry of the same name.
    #[inline]
    pub(super) fn insert(&mut self, name: String, value: V) {
        let at = self.iter().take_while(|(it, _)| *it < &*name).count();
        match self.0.get_mut(at) {
            Some(entry) if entry.0 == name => entry.1 = value,
            Some(_) | None => self.0.insert(at, (name, value)),
        }
    }

    pub(super) fn to_map(&self) -> BTreeMap<String, V> {
        self.0.iter().cloned().into_tree()
    }

    fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &V)> {
        self.0.iter().map(|(name, value)| (&**name, value))
    }
}

/// All 32 digits, in a fraction of the time that `format!` takes.
fn hexadecimal(number: u128) -> [u8; 32] {
    let mut digits = [0; 32];
    let (pairs, _) = digits.as_chunks_mut();
    for (pair, byte) in pairs.iter_mut().zip(number.to_be_bytes()) {
        *pair = [byte >> 4, byte & 15];
    }
    for digit in &mut digits {
        *digit += if *digit < 10 { b'0' } else { b'a' - 10 };
    }
    digits
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use weir_proto::convert::admit::check_call;
    use weir_proto::convert::session::NameCache;

    fn text() -> impl Strategy<Value = String> {
        prop_oneof![30 => "[a-k]", 2 => "[é ~]{1,3}", 2 => "x{128,129}", 1 => "[\n\u{7f}\u{85}]?"]
    }

    fn costs() -> impl Strategy<Value = Vec<(String, u64)>> {
        let units = prop_oneof![20 => 0..3_u64, 1 => UNITS_MAX..=UNITS_MAX + 1];
        let entry = (text(), units).boxed();
        prop_oneof![4 => vec(entry.clone(), 0..3), 1 => vec(entry, 0..16)]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1_000))]

        #[test]
        fn the_quick_check_agrees_with_that_of_a_node(
            (tenant, priority, id) in (text(), text(), prop::option::of(text())),
            (cost, cost_max) in (costs(), costs()),
            labels in prop_oneof![4 => vec((text(), text()), 0..2), 1 => vec((text(), text()), 12..20)],
        ) {
            let mut terms = Terms::new(Fields::new("t".to_owned(), tenant, priority));
            let fields = terms.to_mut();
            cost.iter().cloned().for_each(|(name, units)| fields.cost.insert(name, units));
            cost_max.into_iter().for_each(|(name, units)| fields.cost_max.insert(name, units));
            labels.into_iter().for_each(|(name, value)| fields.labels.insert(name, value));
            id.into_iter().for_each(|id| terms.set_id(id));
            terms.draw_id(|| 1);
            let ask = terms.ask();
            prop_assert_eq!(&ask.cost, &BTreeMap::from_iter(cost));
            prop_assert!(terms.cost().eq(ask.cost()), "in order, and each name once");
            let is_valid = check_call(&mut NameCache::default(), &ask, &ask.admission_id).is_ok();
            let is_small = ask.cost.len() + ask.cost_max.len() <= DIMENSIONS_MAX;
            prop_assert_eq!(terms.is_plainly_valid(), is_valid && is_small);
        }

        #[test]
        fn an_id_has_all_digits_of_its_number(number: u128, zeros in 0..128) {
            let number = number >> zeros;
            prop_assert_eq!(hexadecimal(number).to_vec(), format!("{number:032x}").into_bytes());
        }
    }
}

//! What calls must share to start on the same grant, and their units by the dimensions of that key.

use std::collections::BTreeMap;
use weir_admission::Amounts;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::{DIMENSIONS_MAX, UNITS_MAX};
use weir_proto::frame::CallTerms;
use weir_proto::v1::AdmitRequest;

/// Units in the order of a key's dimensions.
pub(super) type Units = [u64; DIMENSIONS_MAX];

/// Target, tenant, priority, labels, and the names of the dimensions in `cost` and in `cost_max`.
#[derive(Debug, PartialEq, Eq)]
pub struct PrepaidKey {
    scope: String,
    target: String,
    tenant: String,
    priority: String,
    labels: Vec<(String, String)>,
    /// Sorted by name.
    dimensions: Vec<Dimension>,
}

#[derive(Debug, PartialEq, Eq)]
struct Dimension {
    name: String,
    has_cost: bool,
    has_cost_max: bool,
}

impl PrepaidKey {
    /// The key of a valid call. Calls with another `scope` never share its grants.
    pub fn new(scope: &str, call: &impl CallTerms) -> PrepaidKey {
        let mut names = Vec::from_iter(call.cost().chain(call.cost_max()).map(|it| it.0));
        names.sort_unstable();
        names.dedup();
        let dimension = |name: &str| Dimension {
            name: name.to_owned(),
            has_cost: call.cost().any(|it| it.0 == name),
            has_cost_max: call.cost_max().any(|it| it.0 == name),
        };
        let label = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        PrepaidKey {
            scope: scope.to_owned(),
            target: call.target().to_owned(),
            tenant: call.tenant().to_owned(),
            priority: call.priority().to_owned(),
            labels: call.labels().map(label).collect(),
            dimensions: names.into_iter().map(dimension).collect(),
        }
    }

    /// The name of the target.
    pub fn target(&self) -> &str {
        &self.target
    }

    /// The costs of a call. `None` if it has another key, or costs that the cluster would refuse.
    pub fn costs_of(&self, scope: &str, call: &impl CallTerms) -> Option<Costs> {
        let labels = self.labels.iter().map(|(name, value)| (&**name, &**value));
        let is_same = self.tenant == call.tenant()
            && self.target == call.target()
            && is_equal(&self.priority, call.priority())
            && is_equal(&self.scope, scope)
            && labels.eq(call.labels())
            && self.dimensions.len() <= DIMENSIONS_MAX;
        if !is_same {
            return None;
        }
        let (mut given, mut given_max) = (call.cost(), call.cost_max());
        let mut costs = Costs {
            dimensions: self.dimensions.len(),
            ..Costs::default()
        };
        let slots = costs.cost.iter_mut().zip(&mut costs.max);
        for (dimension, (cost, max)) in self.dimensions.iter().zip(slots) {
            let named = |(name, units): (&str, u64)| (name == dimension.name).then_some(units);
            if dimension.has_cost {
                *cost = named(given.next()?)?;
            }
            *max = if dimension.has_cost_max {
                named(given_max.next()?)?
            } else {
                *cost
            };
            if *cost > *max || *max > UNITS_MAX {
                return None;
            }
        }
        let is_all = given.len() == 0 && given_max.len() == 0;
        (is_all && costs.cost.iter().any(|units| *units > 0)).then_some(costs)
    }

    /// The ask for `calls` calls of these costs, without id and numbers.
    pub(super) fn request(&self, calls: u32, costs: &Costs) -> AdmitRequest {
        let given = |units: Units, is_given: fn(&Dimension) -> bool| {
            let all = self.dimensions.iter().zip(units);
            all.filter(|(it, _)| is_given(it))
                .map(|(it, units)| (it.name.clone(), units))
                .collect()
        };
        AdmitRequest {
            target: self.target.clone(),
            tenant: self.tenant.clone(),
            priority: self.priority.clone(),
            labels: self.labels.iter().cloned().into_tree(),
            cost: given(costs.cost, |it| it.has_cost),
            cost_max: given(costs.max, |it| it.has_cost_max),
            calls,
            ..AdmitRequest::default()
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.dimensions.iter().map(|it| it.name.as_str())
    }

    /// True for each dimension in which calls give an upper bound.
    pub(super) fn bounded(&self) -> impl Iterator<Item = bool> {
        self.dimensions.iter().map(|it| it.has_cost_max)
    }

    pub(super) fn index_of(&self, dimension: &str) -> Option<usize> {
        self.names().position(|it| it == dimension)
    }
}

/// Compares texts that are often empty. `memcmp` is slow on the dangling pointer of an empty one.
fn is_equal(one: &str, other: &str) -> bool {
    one.len() == other.len() && (one.is_empty() || one == other)
}

/// `cost` and `cost_max` of a call, or their sums over calls. Where a call has no `cost_max`, it is its `cost`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Costs {
    pub(super) cost: Units,
    pub(super) max: Units,
    /// How many are in use. Most keys have two, and each call goes through them several times.
    dimensions: usize,
}

impl Costs {
    /// Combines each number with its counterpart.
    #[inline]
    pub(super) fn update(&mut self, other: &Costs, by: impl Fn(u64, u64) -> u64) {
        self.dimensions = other.dimensions;
        let own = self.cost.iter_mut().zip(&mut self.max);
        for ((cost, max), other) in own.zip(other.pairs()) {
            (*cost, *max) = (by(*cost, other.0), by(*max, other.1));
        }
    }

    /// Adds each number of `other`, but no more than its counterpart in `most`.
    #[inline]
    pub(super) fn add_up_to(&mut self, other: &Costs, most: &Costs) {
        self.dimensions = other.dimensions;
        let own = self.cost.iter_mut().zip(&mut self.max);
        for ((cost, max), (other, most)) in own.zip(other.pairs().zip(most.pairs())) {
            *cost = cost.saturating_add(other.0.min(most.0));
            *max = max.saturating_add(other.1.min(most.1));
        }
    }

    /// `cost` and `cost_max` in each dimension.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (u64, u64)> {
        let pairs = self.cost.iter().zip(&self.max).take(self.dimensions);
        pairs.map(|(cost, max)| (*cost, *max))
    }

    pub(super) fn map(&self, by: impl Fn(u64) -> u64) -> Costs {
        Costs {
            cost: self.cost.map(&by),
            max: self.max.map(&by),
            dimensions: self.dimensions,
        }
    }

    #[inline]
    pub(super) fn fits(&self, room: &Costs) -> bool {
        let mut both = self.pairs().zip(room.pairs());
        both.all(|(own, room)| own.0 <= room.0 && own.1 <= room.1)
    }
}

/// The use that one call has reported. The default reports nothing.
#[derive(Debug, Default)]
pub struct Used {
    /// The units used, in the order of the key's dimensions. Each call's use is moved several times, so it is kept
    /// small.
    units: Units,
    is_known: [bool; DIMENSIONS_MAX],
    pub(super) further: Option<Box<Further>>,
}

/// The parts of a call's use that few calls have.
#[derive(Debug, Default)]
pub(super) struct Further {
    /// The use in dimensions that the key lacks.
    pub(super) others: BTreeMap<String, u64>,
    /// The units that the provider's limits count instead of the use, by dimension; `None` for the call's part of the
    /// charge.
    pub(super) counted: Vec<(String, Option<u64>)>,
}

impl Used {
    /// The use of a call with this key. Of a repeated dimension, the last counts.
    #[inline]
    pub fn new<N: AsRef<str>>(
        key: &PrepaidKey,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Used {
        let mut used = Used::default();
        for (name, units) in actual {
            used.set(key, name.as_ref(), units);
        }
        used
    }

    /// The units used in each of the key's dimensions, in their order; `None` where the call reported none.
    pub(super) fn known(&self) -> impl Iterator<Item = Option<u64>> {
        let both = self.is_known.iter().zip(&self.units);
        both.map(|(is_known, units)| is_known.then_some(*units))
    }

    pub(crate) fn get(&self, key: &PrepaidKey, dimension: &str) -> Option<u64> {
        match key.index_of(dimension) {
            Some(index) => self.known().nth(index)?,
            None => self.further.as_ref()?.others.get(dimension).copied(),
        }
    }

    #[inline]
    pub(crate) fn set(&mut self, key: &PrepaidKey, dimension: &str, units: u64) {
        let mut slots = self.is_known.iter_mut().zip(&mut self.units);
        if let Some(slot) = key.index_of(dimension).and_then(|it| slots.nth(it)) {
            (*slot.0, *slot.1) = (true, units);
        } else {
            let further = self.further.get_or_insert_default();
            further.others.insert(dimension.to_owned(), units);
        }
    }

    /// Puts these units in place of all that was reported.
    pub(super) fn replace(&mut self, key: &PrepaidKey, actual: &Amounts) {
        self.is_known = Default::default();
        if let Some(further) = &mut self.further {
            further.others.clear();
        }
        for (name, units) in actual.iter() {
            self.set(key, name.as_str(), units);
        }
    }

    /// Says what the provider's limits count of the call in a dimension of the policy, if that may differ from its use. With
    /// `None` they count its part of the charge. Name each dimension once.
    pub fn count_for_provider(&mut self, dimension: &str, units: Option<u64>) {
        let further = self.further.get_or_insert_default();
        further.counted.push((dimension.to_owned(), units));
    }

    /// Forgets what is below the `least` of its dimension.
    pub(super) fn keep_from(&mut self, key: &PrepaidKey, least: impl Fn(&str) -> u64) {
        for ((name, units), is_known) in key.names().zip(self.units).zip(&mut self.is_known) {
            *is_known &= units >= least(name);
        }
        if let Some(further) = &mut self.further {
            further.others.retain(|name, units| *units >= least(name));
            for (name, units) in &mut further.counted {
                units.take_if(|units| *units < least(name));
            }
        }
    }

    /// True if the use is certainly valid.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        self.further.is_none() && self.units.iter().all(|it| *it <= UNITS_MAX)
    }

    pub(crate) fn to_map(&self, key: &PrepaidKey) -> BTreeMap<String, u64> {
        let known = key.names().zip(self.known());
        let known = known.filter_map(|(name, units)| Some((name.to_owned(), units?)));
        let others = self.further.iter().flat_map(|it| it.others.clone());
        known.chain(others).into_tree()
    }
}

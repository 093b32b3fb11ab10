//! The index of each dimension in a target's costs.

use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer};
use crate::estimate::BilledDimensions;
use crate::limits::{DIMENSIONS_MAX, UNITS_MAX};
use crate::types::units::{DimensionSet, Units, at};
use crate::{Amounts, DimensionName, Policy};

/// The index of a dimension that the policy does not name. Out of range, so nothing is charged to it.
pub(super) const NO_INDEX: usize = DIMENSIONS_MAX;

/// The dimension at each index of [`Units`]. It keeps its index while the policy names it, so the costs of tickets and
/// grants stay valid across changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dimensions {
    by_index: [Option<DimensionName>; DIMENSIONS_MAX],
    /// The dimensions and their indices, in the order in which answers list them. Not stored.
    by_name: Vec<(DimensionName, usize)>,
    /// Not stored.
    billed: BilledDimensions,
}

impl Canonical for Dimensions {
    fn put(&self, out: &mut Writer) {
        self.by_index.put(out);
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut dimensions = Dimensions {
            by_index: Canonical::take(from)?,
            ..Dimensions::default()
        };
        dimensions.sort();
        Ok(dimensions)
    }
}

impl Dimensions {
    /// The index of a dimension that the policy names.
    #[inline]
    pub(crate) fn index_of(&self, dimension: &DimensionName) -> Option<usize> {
        self.by_index
            .iter()
            .position(|named| named.as_ref() == Some(dimension))
    }

    /// The index of [`DimensionName::MICRO_USD`], if the policy has that dimension.
    pub(crate) fn money(&self) -> Option<usize> {
        self.named(DimensionName::MICRO_USD)
    }

    /// The index of the dimension with this name, if the policy has it.
    pub(crate) fn named(&self, name: &str) -> Option<usize> {
        let found = self.iter().find(|(_, it)| it.as_str() == name);
        found.map(|(index, _)| index)
    }

    /// Those that count money or tokens.
    pub(crate) fn billed(&self) -> BilledDimensions {
        self.billed
    }

    /// The units of one dimension in a cost.
    pub(crate) fn units_of(&self, units: &Units, dimension: &DimensionName) -> u64 {
        self.index_of(dimension).map_or(0, |index| at(units, index))
    }

    /// The indices in use, with their dimensions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, &DimensionName)> {
        let indexed = self.by_index.iter().enumerate();
        indexed.filter_map(|(index, dimension)| Some((index, dimension.as_ref()?)))
    }

    /// Number of indices up to the last one in use.
    pub(crate) fn width(&self) -> usize {
        let last = self.iter().last();
        last.map_or(0, |(index, _)| index.saturating_add(1))
    }

    /// Units by index, as `units` gives them for each dimension.
    pub(crate) fn each(&self, units: impl Fn(&DimensionName) -> u64) -> Units {
        (self.by_index.each_ref()).map(|dimension| dimension.as_ref().map_or(0, &units))
    }

    /// Units by index, with 0 where the `amounts` name none.
    pub(crate) fn indexed(&self, amounts: &Amounts) -> Units {
        self.each(|dimension| amounts.get(dimension).unwrap_or(0))
    }

    /// Units by name, without zeros.
    pub(crate) fn amounts(&self, units: &Units) -> Amounts {
        let charged = || {
            self.by_name
                .iter()
                .filter(|(_, index)| at(units, *index) > 0)
        };
        let mut list = Vec::with_capacity(charged().count());
        list.extend(
            charged().map(|(name, index)| (name.clone(), at(units, *index).min(UNITS_MAX))),
        );
        Amounts::from_sorted(list)
    }

    fn sort(&mut self) {
        self.by_name = self
            .iter()
            .map(|(index, name)| (name.clone(), index))
            .collect();
        self.by_name.sort();
        // Only bytes that no replica has written can have a name twice.
        self.by_name.dedup_by(|one, other| one.0 == other.0);
        self.billed = BilledDimensions::default();
        for (name, index) in &self.by_name {
            if name.as_str() == DimensionName::MICRO_USD {
                self.billed.money.insert(*index);
            } else if name.counts_tokens() {
                self.billed.tokens.insert(*index);
            }
        }
    }

    /// Gives each dimension of a new policy an index. Returns the indices whose dimensions it no longer names: they may
    /// be reused at once, so costs that are kept elsewhere have to be cleared in them.
    pub(crate) fn assign(&mut self, policy: &Policy) -> DimensionSet {
        let named = policy.dimensions();
        let mut freed = DimensionSet::default();
        for (index, dimension) in self.iter() {
            if !named.contains(dimension) {
                freed.insert(index);
            }
        }
        freed.clear(&mut self.by_index);
        for dimension in &named {
            if self.index_of(dimension).is_none()
                && let Some(free) = self.by_index.iter_mut().find(|named| named.is_none())
            {
                *free = Some(dimension.clone());
            }
        }
        self.sort();
        freed
    }

    /// A copy of `values` with `money` at the index of `micro_usd`, if the target has that dimension.
    pub(crate) fn with_money<T: Copy>(
        &self,
        values: &[T; DIMENSIONS_MAX],
        money: T,
    ) -> [T; DIMENSIONS_MAX] {
        let mut values = *values;
        if let Some(value) = self.money().and_then(|index| values.get_mut(index)) {
            *value = money;
        }
        values
    }

    /// The part of a call's `own` use that shared limits lack; empty if there is none.
    pub(crate) fn withheld(&self, own: &Units, shared: &Units) -> Amounts {
        if own == shared {
            return Amounts::default();
        }
        let lacking = |index| at(own, index).saturating_sub(at(shared, index));
        self.amounts(&std::array::from_fn(lacking))
    }
}

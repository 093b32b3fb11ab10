//! Units per dimension.

use crate::DimensionName;
use crate::limits::{DIMENSIONS_MAX, UNITS_MAX};
use std::fmt;

/// Units per dimension, sorted by name, each dimension at most once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Amounts(Box<[(DimensionName, u64)]>);

/// Why a list is not valid [`Amounts`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AmountsError {
    /// More than [`DIMENSIONS_MAX`] dimensions.
    TooMany,
    /// A dimension appears twice.
    Duplicate(DimensionName),
    /// More than [`UNITS_MAX`] units.
    TooLarge(DimensionName),
}

impl fmt::Display for AmountsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AmountsError::TooMany => write!(f, "must have at most {DIMENSIONS_MAX} dimensions"),
            AmountsError::Duplicate(name) => write!(f, "has dimension {name:?} twice"),
            AmountsError::TooLarge(name) => {
                write!(f, "must be at most {UNITS_MAX} units in dimension {name:?}")
            }
        }
    }
}

impl std::error::Error for AmountsError {}

impl Amounts {
    /// Checks and sorts a list, which may be empty.
    pub fn new(mut list: Vec<(DimensionName, u64)>) -> Result<Amounts, AmountsError> {
        if list.len() > DIMENSIONS_MAX {
            return Err(AmountsError::TooMany);
        }
        // Most lists are already sorted; strict order also rules out duplicates.
        if !list.is_sorted_by(|a, b| a.0 < b.0) {
            list.sort_by(|a, b| a.0.cmp(&b.0));
            for pair in list.windows(2) {
                if let [a, b] = pair
                    && a.0 == b.0
                {
                    return Err(AmountsError::Duplicate(a.0.clone()));
                }
            }
        }
        match list.iter().find(|(_, units)| *units > UNITS_MAX) {
            Some((name, _)) => Err(AmountsError::TooLarge(name.clone())),
            None => Ok(Amounts(list.into_boxed_slice())),
        }
    }

    /// Makes amounts from a list that is valid and sorted already.
    pub(crate) fn from_sorted(list: Vec<(DimensionName, u64)>) -> Amounts {
        Amounts(list.into_boxed_slice())
    }

    /// Makes amounts from distinct dimensions of one policy, and leaves out those with 0 units. Units are clamped to
    /// [`UNITS_MAX`].
    pub(crate) fn without_zeros<'a>(
        list: impl IntoIterator<Item = (&'a DimensionName, u64)>,
    ) -> Amounts {
        let list = list.into_iter().filter(|(_, units)| *units > 0);
        let list = list.map(|(name, units)| (name.clone(), units.min(UNITS_MAX)));
        Amounts::new(list.collect()).unwrap_or_default()
    }

    /// Dimensions and units, in order of name.
    pub fn iter(&self) -> impl Iterator<Item = (&DimensionName, u64)> {
        self.0.iter().map(|(name, units)| (name, *units))
    }

    /// Units of one dimension; `None` if it is not listed.
    pub fn get(&self, dimension: &DimensionName) -> Option<u64> {
        self.0
            .iter()
            .find(|(name, _)| name == dimension)
            .map(|(_, units)| *units)
    }

    /// Number of dimensions listed.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// True if no dimension is listed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if all dimensions have 0 units.
    pub fn is_zero(&self) -> bool {
        self.0.iter().all(|(_, units)| *units == 0)
    }
}

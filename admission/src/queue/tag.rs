//! Virtual time, in which fair queueing orders calls.

use crate::encoding::codec::canonical_newtype;
use crate::types::units::Share;

/// Tag units per nanosecond: without them, small calls would round to 0 at weights up to 10 000.
const SCALE: i128 = 1_024;

/// A point in virtual time, in 1/1024 ns of cap time. Smaller tags are served first. 128 bits do not overflow in any
/// cluster's life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tag(i128);

canonical_newtype!(Tag);

/// A weight, and the one at which a tag would advance by exactly the share that is served.
#[derive(Clone, Copy, Debug)]
pub(super) struct Weight {
    pub(super) own: u32,
    pub(super) unit: u64,
}

impl Tag {
    /// The tag of who was never served: before every virtual time.
    pub(super) const NEVER: Tag = Tag(i64::MIN as i128);

    pub(super) fn from_key(key: i128) -> Tag {
        Tag(key)
    }

    /// The number by which a [`TicketTree`](crate::queue::order::TicketTree) sorts.
    pub(super) fn as_key(self) -> i128 {
        self.0
    }

    /// The tag after `share` is served, rounded towards this one.
    pub(super) fn after(self, share: Share, weight: Weight) -> Tag {
        if share == Share::NONE {
            return self;
        }
        let share = i128::from(share.as_nanos()).saturating_mul(SCALE);
        let (step, _) = scaled(share, weight.unit, i128::from(weight.own.max(1)));
        Tag(self.0.saturating_add(step))
    }

    /// This tag, but no further than `credit_ns` of cap time behind `front`.
    pub(super) fn within(self, credit_ns: i128, front: Tag) -> Tag {
        self.max(Tag(front.0.saturating_sub(credit_ns.saturating_mul(SCALE))))
    }

    /// This tag, moved as far as another has moved `from` one point `to` another.
    pub(super) fn moved(self, from: Tag, to: Tag) -> Tag {
        Tag(self.0.saturating_add(to.0.saturating_sub(from.0)))
    }

    /// The share that leads from here to `later`, in nanoseconds, and whether it was rounded down. `None` if that tag
    /// is earlier.
    pub(super) fn share_until(self, later: Tag, weight: Weight) -> Option<(i128, bool)> {
        (self <= later).then(|| {
            let unit = SCALE.saturating_mul(i128::from(weight.unit.max(1)));
            let (share, rest) = scaled(later.0.saturating_sub(self.0), u64::from(weight.own), unit);
            (share, rest != 0)
        })
    }
}

/// Quotient and remainder of `value * by / over`, rounded towards zero; 0 if `over` is 0.
fn scaled(value: i128, by: u64, over: i128) -> (i128, i128) {
    // Fast path: 64-bit division is one instruction.
    if let (Ok(value), Ok(by), Ok(over)) =
        (i64::try_from(value), i64::try_from(by), i64::try_from(over))
        && let Some(product) = value.checked_mul(by)
        && let (Some(whole), Some(rest)) = (product.checked_div(over), product.checked_rem(over))
    {
        return (i128::from(whole), i128::from(rest));
    }
    let product = value.saturating_mul(i128::from(by));
    (
        product.checked_div(over).unwrap_or(0),
        product.checked_rem(over).unwrap_or(0),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Numbers of every magnitude.
    fn any_length() -> impl Strategy<Value = i128> {
        (any::<i128>(), 0..128u32).prop_map(|(value, shift)| value >> shift)
    }

    proptest! {
        #[test]
        fn the_fast_path_divides_like_the_slow_one(
            value in any_length(),
            by in any_length(),
            over in any_length(),
        ) {
            let by = by as u64;
            let product = value.saturating_mul(i128::from(by));
            let long = (product.checked_div(over), product.checked_rem(over));
            let long = (long.0.unwrap_or(0), long.1.unwrap_or(0));
            prop_assert_eq!(scaled(value, by, over), long);
        }
    }
}

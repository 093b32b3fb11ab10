//! Generates extensions, also such as no branch would send.

use super::policies::dimension;
use super::target;
use crate::make;
use proptest::prelude::*;
use std::collections::BTreeMap;
use weir_admission::limits::AGE_SLICES;
use weir_admission::{Amounts, BranchId, Renew, State};

/// An extension for the first target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    branch: BranchId,
    /// How far its number is above the branch's last, and above the one that it confirms.
    steps: [u64; 2],
    /// A call, what it has and what it used, in 1/32 of the first cap.
    parts: [u64; 3],
    /// If it tells the ages of its starts: the slices of two thirds of them and of the rest.
    ages: Option<[usize; 2]>,
    alone: bool,
    knows_policy: bool,
}

pub(super) fn renewal() -> impl Strategy<Value = Renewal> {
    let mostly_1 = || prop_oneof![3 => Just(1), 1 => 0..3u64];
    let branch = (mostly_1(), mostly_1()).prop_map(|(node, start)| BranchId { node, start });
    let parts = [0..8u64, 0..4, 0..40];
    let flags = [0.15, 0.9].map(prop::bool::weighted);
    let ages = prop::option::weighted(0.7, [0..AGE_SLICES / 2, 0..AGE_SLICES]);
    (branch, [mostly_1(), mostly_1()], parts, ages, flags).prop_map(
        |(branch, steps, parts, ages, [alone, knows_policy])| Renewal {
            branch,
            steps,
            parts,
            ages,
            alone,
            knows_policy,
        },
    )
}

impl Renewal {
    /// `numbers` are those of each branch's last extension.
    pub(super) fn written(self, state: &State, numbers: &mut BTreeMap<BranchId, u64>) -> Renew {
        let number = numbers.entry(self.branch).or_default();
        *number += self.steps[0];
        let view = state.view(&target(0), state.now());
        let (version, limits) = view.map_or((0, Vec::new()), |view| (view.version, view.limits));
        let cap = limits.first().map_or(1, |limit| limit.cap);
        let [call, holds, used] = self.parts.map(|part| (part * cap).div_ceil(32));
        let of_each =
            |units| Amounts::new(vec![(dimension(0), units), (dimension(1), units)]).unwrap();
        let by_age = |[most, rest]: [usize; 2]| {
            let mut slices = [0; AGE_SLICES];
            slices[most] += used - used / 3;
            slices[rest] += used / 3;
            vec![slices; limits.len()]
        };
        Renew {
            used_by_age: self.ages.map(by_age).unwrap_or_default(),
            branch: self.branch,
            answered: number.saturating_sub(self.steps[1]),
            policy_version: if self.knows_policy { version } else { 0 },
            call: of_each(call),
            holds: of_each(holds),
            used: vec![used; limits.len()],
            alone: self.alone,
            ..make::renew(self.branch.node, *number)
        }
    }
}

//! Policies encoded in a few bytes.

use super::{Number, PRIORITIES, TENANTS, dimension, name};
use arbitrary::{Arbitrary, Unstructured};
use weir_admission::limits::{HORIZON_DEFAULT, LIMITS_MAX, SIGMAS_MILLI_DEFAULT, WEIGHT_MAX};
use weir_admission::{
    Blocks, EnforcedBy, Estimate, Headroom, InitialUse, Kind, Limit, LimitName, Policy, Priority,
    PriorityName, ProviderCounts, RegionName, TenantName,
};

/// A limit, not necessarily valid.
#[derive(Arbitrary, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitPlan {
    /// The dimension, and a suffix for the limit's name (four bits each).
    pub name: u8,
    /// The cap in units.
    pub cap: Number,
    /// The period.
    pub per: Number,
    /// Flags [`LimitPlan::BUCKET`], [`LimitPlan::US`], [`LimitPlan::EMPTY`], [`LimitPlan::RESERVATION`]; the upper
    /// four bits are the burst in eighths of the period, or 0 for none.
    pub shape: u8,
}

impl LimitPlan {
    /// A token bucket.
    pub const BUCKET: u8 = 1;
    /// Enforced by Weir.
    pub const US: u8 = 2;
    /// Initial use is empty.
    pub const EMPTY: u8 = 4;
    /// The provider counts reservations.
    pub const RESERVATION: u8 = 8;

    /// The inverse of [`LimitPlan::arbitrary`].
    pub fn bytes(&self) -> Vec<u8> {
        let [Number(cap), Number(per)] = [self.cap, self.per];
        let mut bytes = vec![self.name];
        bytes.extend(cap.to_le_bytes());
        bytes.extend(per.to_le_bytes());
        bytes.push(self.shape);
        bytes
    }

    pub(super) fn limit(&self) -> Limit {
        let per = self.per.span();
        let either = |bit, set, unset| if self.shape & bit != 0 { set } else { unset };
        let plain = Limit::new(
            limit_name(self.name),
            dimension(self.name),
            self.cap.units(),
            per,
        );
        Limit {
            kind: match self.shape & Self::BUCKET {
                0 => Kind::Sliding,
                _ => Kind::Bucket,
            },
            enforced_by: match self.shape & Self::US {
                0 => EnforcedBy::Provider,
                _ => EnforcedBy::Us,
            },
            burst: match self.shape >> 4 {
                0 => None,
                eighths => Some((per / 8).saturating_mul(u64::from(eighths) - 1)),
            },
            initial_use: either(Self::EMPTY, InitialUse::Empty, InitialUse::Full),
            provider_counts: match self.shape & Self::RESERVATION {
                0 => ProviderCounts::Use,
                _ => ProviderCounts::Reservation,
            },
            ..plain
        }
    }
}

/// See [`LimitPlan::name`].
pub(super) fn limit_name(bits: u8) -> LimitName {
    let text = match bits >> 4 {
        0 => dimension(bits).to_string(),
        suffix => format!("{} {suffix}", dimension(bits)),
    };
    name(LimitName::new, &text)
}

/// A policy, not necessarily valid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyPlan {
    /// Its limits, up to one more than allowed.
    pub limits: Vec<LimitPlan>,
    /// Weights of the priorities in the pool; a 0 ends the list.
    pub priorities: [u8; 4],
    /// Weights of the tenants in the pool; 0 leaves the tenant out.
    pub tenants: [u8; 4],
    /// Weight of all other tenants; 255 stands for the maximum.
    pub others: u8,
    /// Reply window and send spread; 0 means the default.
    pub windows: [Number; 2],
    /// The horizon; 0 means the default.
    pub horizon: Number,
    /// Two bits each: headroom and home, estimate and time alone, whether rejected calls count and blocks, the longest
    /// hold.
    pub knobs: u8,
    /// Safety margin in tenths of a standard deviation; 255 means the default.
    pub sigmas: u8,
}

impl<'a> Arbitrary<'a> for PolicyPlan {
    fn arbitrary(u: &mut Unstructured<'a>) -> arbitrary::Result<Self> {
        let count = usize::from(u8::arbitrary(u)?) % (LIMITS_MAX + 2);
        let limits = (0..count).map(|_| LimitPlan::arbitrary(u));
        Ok(PolicyPlan {
            limits: limits.collect::<Result<_, _>>()?,
            priorities: Arbitrary::arbitrary(u)?,
            tenants: Arbitrary::arbitrary(u)?,
            others: Arbitrary::arbitrary(u)?,
            windows: Arbitrary::arbitrary(u)?,
            horizon: Arbitrary::arbitrary(u)?,
            knobs: Arbitrary::arbitrary(u)?,
            sigmas: Arbitrary::arbitrary(u)?,
        })
    }
}

impl PolicyPlan {
    /// The inverse of [`PolicyPlan::arbitrary`].
    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![u8::try_from(self.limits.len()).expect("few limits")];
        bytes.extend(self.limits.iter().flat_map(LimitPlan::bytes));
        bytes.extend(self.priorities);
        bytes.extend(self.tenants);
        bytes.push(self.others);
        for Number(bits) in self.windows.iter().chain([&self.horizon]) {
            bytes.extend(bits.to_le_bytes());
        }
        bytes.extend([self.knobs, self.sigmas]);
        bytes
    }

    /// The policy.
    pub fn policy(&self) -> Policy {
        let weight = |weight: u8| match weight {
            255 => WEIGHT_MAX,
            small => small.into(),
        };
        let set = |number: Number| (number != Number(0)).then(|| number.span());
        let named = self.priorities.iter().take_while(|weight| **weight > 0);
        let tenants = self.tenants.iter().zip(TENANTS);
        let tenants = tenants.filter(|(weight, _)| **weight > 0);
        Policy {
            limits: self.limits.iter().map(LimitPlan::limit).collect(),
            priorities: (named.zip(PRIORITIES))
                .map(|(of, text)| Priority::new(name(PriorityName::new, text), weight(*of)))
                .collect(),
            tenant_weights: tenants
                .map(|(of, text)| (name(TenantName::new, text), weight(*of)))
                .collect(),
            default_tenant_weight: weight(self.others),
            reply_window: set(self.windows[0]),
            send_spread: set(self.windows[1]),
            horizon: set(self.horizon).unwrap_or(HORIZON_DEFAULT),
            headroom: match self.knobs & 3 {
                0 => Headroom::Auto,
                1 => Headroom::On,
                _ => Headroom::Off,
            },
            estimate: match self.knobs >> 2 & 3 {
                0 => Estimate::Learned,
                _ => Estimate::Reserve,
            },
            rejected_counts: self.knobs >> 4 & 3 == 0,
            estimate_sigmas_milli: match self.sigmas {
                255 => SIGMAS_MILLI_DEFAULT,
                hundredths => u32::from(hundredths) * 100,
            },
            hold_max: [None, None, Some(0), Some(1_000_000)][usize::from(self.knobs >> 6)],
            blocks: match self.knobs >> 4 & 3 {
                3 => Blocks::Off,
                _ => Blocks::On,
            },
            alone_for: [0, 0, 1_000_000, 120_000_000][usize::from(self.knobs >> 2 & 3)],
            home: (self.knobs & 3 == 3).then(|| name(RegionName::new, "eu")),
            ..Policy::default()
        }
    }
}

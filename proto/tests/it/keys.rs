//! No encoding loses a key of a policy, under any version of the rules.
//!
//! The policies are drawn from the table of keys itself, so a new key is tested as soon as it has a row.

use crate::{generate, generate_accounts, generate_providers};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::LazyLock;
use weir_admission::limits::{
    NAME_BYTES_MAX, POLICY_ENTRIES_BYTES_MAX, PRICE_MAX, TENANT_WEIGHTS_MAX,
};
use weir_admission::{
    AdminOperation, DimensionName, Estimate, KeyDefault, KeyRange, KeySource, LabelValue,
    NameError, Operation, Outcome, Policy, PolicyKey, PriceDetails, PriceRow, Principal, PutPolicy,
    Refusal, Rules, Stamp, State, SystemOperation, TargetName, UnitPrices, WorkerOperation,
};
use weir_proto::convert;
use weir_proto::limits::{FRAME_BYTES_MAX, STORED_BATCH_BYTES_MAX};
use weir_proto::stored::{
    BATCH_FORMAT, batch_format, decode_batch, encode_batch, stored_bytes_max,
};

/// Makes up a value in the range of each key that is read. Half of them are defaults, so that every key is at times the
/// only one that is set among those of its version.
struct Draws {
    numbers: std::vec::IntoIter<u64>,
    names: u32,
}

impl Draws {
    fn draw(&mut self) -> u64 {
        self.numbers.next().unwrap_or(0)
    }

    /// One of the ends, or something small, or anything.
    fn within(&mut self, range: RangeInclusive<u64>) -> u64 {
        let (min, max) = range.into_inner();
        match self.draw() % 4 {
            0 => min,
            1 => max,
            2 => min.saturating_mul(60).clamp(min, max),
            _ => min + self.draw() % (max - min).saturating_add(1),
        }
    }

    fn number(&mut self, key: &PolicyKey) -> u64 {
        if let KeyDefault::Number(default) = (key.default)()
            && self.draw().is_multiple_of(2)
        {
            return default;
        }
        match &key.range {
            KeyRange::Number(range) | KeyRange::Weights { each: range, .. } => {
                self.within(u64::from(*range.start())..=u64::from(*range.end()))
            }
            KeyRange::Units(range) | KeyRange::Time(range) => self.within(range.clone()),
            KeyRange::TimeUpTo(_) => self.within(0..=1_000_000),
            KeyRange::Choice(words) => self.draw() % words.len() as u64,
            // Few random limits of these kinds are valid, so they have generators of their own.
            KeyRange::Tables { .. } if ["scoped_limits", "provider_limits"].contains(&key.name) => {
                0
            }
            KeyRange::Tables { .. } => 1 + self.draw() % 2,
            KeyRange::Map(_) => self.draw() % 3,
            KeyRange::Flag | KeyRange::Name | KeyRange::UniqueName { .. } => self.draw() % 2,
        }
    }
}

impl KeySource for Draws {
    type Error = String;

    fn u32(&mut self, key: &PolicyKey) -> Result<u32, String> {
        Ok(self.number(key).try_into().unwrap())
    }

    fn u64(&mut self, key: &PolicyKey) -> Result<u64, String> {
        Ok(self.number(key))
    }

    fn bool(&mut self, _: &PolicyKey) -> Result<bool, String> {
        Ok(self.draw().is_multiple_of(2))
    }

    fn choice<T>(&mut self, key: &PolicyKey, find: fn(u8) -> Option<T>) -> Result<T, String> {
        let number = self.number(key).try_into().unwrap();
        find(number).ok_or_else(|| format!("{} has no choice {number}", key.name))
    }

    fn entries(&mut self, key: &PolicyKey) -> Result<usize, String> {
        Ok((self.number(key) % 3).try_into().unwrap())
    }

    fn name<N>(
        &mut self,
        _: &PolicyKey,
        new: fn(&str) -> Result<N, NameError>,
    ) -> Result<N, String> {
        // Ascending, and so unique.
        self.names += 1;
        new(&format!("{:03}", self.names)).map_err(|error| error.to_string())
    }

    fn out_of_order(&self, key: &PolicyKey) -> String {
        format!("{} is out of order", key.name)
    }
}

fn versions() -> Vec<Rules> {
    (1..).map_while(Rules::from_number).collect()
}

/// The versions that brought a format of batches.
fn batch_formats() -> Vec<Rules> {
    (1..=BATCH_FORMAT).filter_map(Rules::from_number).collect()
}

/// A valid policy with any keys of some version.
fn policy() -> impl Strategy<Value = Policy> {
    let drawn = (prop::sample::select(versions()), vec(any::<u64>(), 200))
        .prop_map(|(version, numbers)| {
            let numbers = numbers.into_iter();
            Policy::read_keys(&mut Draws { numbers, names: 0 }, version).unwrap()
        })
        .prop_filter("must be valid", |policy| policy.violations().is_empty());
    let billing = (generate_accounts::policy(), any::<u32>(), 0..=PRICE_MAX)
        .prop_map(|(policy, bits, price)| with_keys_of_billing(policy, bits, price))
        .prop_filter("must be valid", |policy| policy.violations().is_empty());
    prop_oneof![
        3 => drawn,
        1 => generate_accounts::policy(),
        1 => generate_providers::policy(),
        1 => crate::generate_routing::policy(),
        1 => billing,
    ]
}

/// Sets the keys of versions 5 and 6 that the `bits` choose. They depend on other keys, so few drawn ones are valid.
fn with_keys_of_billing(mut policy: Policy, bits: u32, price: u64) -> Policy {
    let is_set = |bit: u32| bits >> bit & 1 == 1;
    for limit in policy.limits.iter_mut().filter(|_| is_set(0)) {
        (limit.estimate, limit.reserve_max) = (Some(Estimate::Reserve), is_set(1).then_some(7));
    }
    for limit in policy.scoped_limits.iter_mut().filter(|it| it.is_quota()) {
        limit.estimate = is_set(2).then_some(Estimate::Learned);
        limit.inherits = is_set(3).then(|| limit.name.clone());
        limit.begins_empty = !is_set(3) && is_set(4);
        limit.overdraft =
            is_set(11) && !is_set(2) && limit.kind == weir_admission::ScopedKind::Fixed;
    }
    let first = policy.prices.values().find_map(|it| it.keys().next());
    if let Some(name) = first.cloned() {
        let prices = UnitPrices::from([(DimensionName::new("pages").unwrap(), price)]);
        let row = PriceRow {
            service_tier: is_set(5).then(|| name.clone()),
            above_input_tokens: is_set(6).then_some(200_000),
            from_day: Some(bits),
            prices: prices.clone(),
        };
        let details = PriceDetails {
            estimated: is_set(7),
            extra: prices,
            when: Vec::from_iter(is_set(8).then_some(row)),
        };
        let alias = is_set(9).then(|| (LabelValue::new("an alias").unwrap(), name.clone()));
        policy.price_aliases.extend(alias);
        policy.price_details.insert(name, details);
        policy.use_stated_cost = is_set(10);
    }
    policy
}

fn target() -> TargetName {
    TargetName::new("api/x").unwrap()
}

fn put(policy: &Policy) -> Operation {
    Operation::Admin(AdminOperation::PutPolicy(Box::new(PutPolicy {
        target: target(),
        principal: Principal::new("operator").unwrap(),
        policy: policy.clone(),
        expected_version: None,
        drop_credit: false,
    })))
}

/// For each format, an operation that needs it.
fn needing_each_format() -> Vec<Operation> {
    let mut runner = TestRunner::deterministic();
    let strategy = policy();
    let mut policies = (0..1000).map(|_| strategy.new_tree(&mut runner).unwrap().current());
    let needing = |rules| policies.find(|it| it.rules_needed() == rules).unwrap();
    batch_formats()
        .into_iter()
        .map(needing)
        .map(|it| put(&it))
        .collect()
}

/// Checks an operation in a batch of its own, and in one of each newer format.
fn check_in_every_format(operation: &Operation) -> Result<(), TestCaseError> {
    static OTHERS: LazyLock<Vec<Operation>> = LazyLock::new(needing_each_format);
    let own = batch_format(std::slice::from_ref(operation));
    prop_assert!(own >= operation.rules_needed());
    let mut formats = BTreeSet::new();
    for other in OTHERS.iter() {
        let batch = [operation.clone(), other.clone()];
        let bytes = encode_batch(Stamp::ZERO, &batch).unwrap();
        prop_assert_eq!(&decode_batch(&bytes).unwrap().1, &batch);
        prop_assert_eq!(u32::from(bytes[0]), own.max(other.rules_needed()).number());
        formats.insert(bytes[0]);

        let twice = [operation.clone(), operation.clone(), other.clone()];
        let size = encode_batch(Stamp::ZERO, &twice).unwrap().len() - bytes.len();
        prop_assert!(size <= stored_bytes_max(operation), "{size} bytes");
    }
    let newer = batch_formats().into_iter().filter(|format| *format >= own);
    prop_assert_eq!(formats.len(), newer.count());
    Ok(())
}

proptest! {
    #[test]
    fn a_policy_survives_every_format_of_batches(policy in policy()) {
        check_in_every_format(&put(&policy))?;
        prop_assert_eq!(batch_format(&[put(&policy)]), policy.rules_needed());
    }

    #[test]
    fn an_operation_survives_every_format_of_batches(operation in generate::operation()) {
        check_in_every_format(&operation)?;
    }

    #[test]
    fn an_operation_that_is_restricted_to_some_rules_fits_their_format(
        operation in prop_oneof![generate::operation(), policy().prop_map(|it| put(&it))],
    ) {
        for rules in versions() {
            let mut restricted = operation.clone();
            if restricted.restrict_to(rules).is_ok() {
                prop_assert!(batch_format(&[restricted]) <= rules);
            }
        }
    }

    /// The bound feeds those of queues and entries, which a loose one would keep half empty.
    #[test]
    fn the_size_of_an_ask_is_not_far_below_its_bound(admit in generate::admit()) {
        let slack = 64 + 8 * (admit.cost.len() + admit.cost_max.len());
        let ask = [Operation::Worker(WorkerOperation::Admit(Box::new(admit)))];
        let size = encode_batch(Stamp::ZERO, &ask).unwrap().len();
        prop_assert!(stored_bytes_max(&ask[0]) <= size + slack);
    }

    #[test]
    fn a_state_of_any_version_keeps_a_policy_whole_or_refuses_it(policy in policy()) {
        for rules in versions() {
            let mut state = State::with_rules(rules);
            let batch = [
                Operation::System(SystemOperation::Seed([7; 16])),
                put(&policy),
            ];
            let outcomes = state.apply(1, Stamp::from_micros(5), &batch);
            let is_known = policy.rules_needed() <= rules;
            prop_assert_eq!(outcomes[1] != Outcome::Refused(Refusal::RulesTooOld), is_known);
            let decoded = State::decode(&state.encode()).unwrap();
            prop_assert_eq!(decoded.rules(), rules);
            prop_assert_eq!(decoded.policy(&target()), is_known.then_some(&policy));
        }
    }

    #[test]
    fn a_policy_survives_the_wire(policy in policy()) {
        prop_assert_eq!(convert::policy::read(&convert::policy::write(&policy)), Ok(policy));
    }
}

#[test]
fn the_keys_of_released_versions_are_fixed() {
    let added = |version| Vec::from_iter(Policy::keys_added_by(version));
    assert_eq!(added(Rules::V1).len(), 21);
    assert_eq!(added(Rules::V2), ["provider_counts", "hold_max"]);
    assert_eq!(added(Rules::V3), ["blocks", "alone_for", "home"]);
}

/// Gives each key the value that takes the most bytes.
struct Widest {
    names: usize,
}

impl KeySource for Widest {
    type Error = ();

    fn u32(&mut self, _: &PolicyKey) -> Result<u32, ()> {
        Ok(u32::MAX)
    }

    fn u64(&mut self, _: &PolicyKey) -> Result<u64, ()> {
        Ok(u64::MAX)
    }

    fn bool(&mut self, _: &PolicyKey) -> Result<bool, ()> {
        Ok(true)
    }

    fn choice<T>(&mut self, _: &PolicyKey, find: fn(u8) -> Option<T>) -> Result<T, ()> {
        find(0).ok_or(())
    }

    fn entries(&mut self, key: &PolicyKey) -> Result<usize, ()> {
        Ok(key.range.entries_max())
    }

    fn name<N>(&mut self, _: &PolicyKey, new: fn(&str) -> Result<N, NameError>) -> Result<N, ()> {
        self.names += 1;
        new(&format!("{:0NAME_BYTES_MAX$}", self.names)).map_err(|_| ())
    }

    fn out_of_order(&self, _: &PolicyKey) {}
}

#[test]
fn the_largest_policy_fits_into_a_batch_beside_a_full_frame() {
    let widest = Policy::read_keys(&mut Widest { names: 0 }, Rules::NEWEST).unwrap();
    // Weights and upstreams share one bound on their bytes, so a policy has the most of only one of them.
    let bound = format!("{POLICY_ENTRIES_BYTES_MAX} bytes");
    let violations = widest.violations();
    assert!(violations.iter().any(|it| it.description.contains(&bound)));
    let with_weights = Policy {
        upstreams: Vec::new(),
        ..widest.clone()
    };
    let with_upstreams = Policy {
        tenant_weights: Default::default(),
        ..widest
    };
    for policy in [with_weights, with_upstreams] {
        let bytes = stored_bytes_max(&put(&policy));
        assert!(bytes > TENANT_WEIGHTS_MAX * NAME_BYTES_MAX, "{bytes}");
        assert!(bytes + FRAME_BYTES_MAX < STORED_BATCH_BYTES_MAX, "{bytes}");
    }
}

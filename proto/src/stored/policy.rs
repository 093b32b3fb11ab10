//! A put in a batch. The keys of its policy, their order and their versions come from the table in `weir-admission`.
//!
//! The keys of version 1 stand where the policy is. Those of each later version follow at the end of the put, as the
//! added fields of any operation do.

use super::fault::Fault;
use super::reader::Reader;
use super::values::{Stored, text};
use super::writer::{Output, Writer};
use crate::limits::STORED_BATCH_BYTES_MAX;
use weir_admission::limits::NAME_BYTES_MAX;
use weir_admission::{
    KeyRange, KeySink, KeySource, NameError, Policy, PolicyKey, PutPolicy, Rules,
};

impl Stored for PutPolicy {
    fn write(&self, w: &mut Writer<impl Output>) {
        let PutPolicy {
            target,
            principal,
            policy,
            expected_version,
            drop_credit,
        } = self;
        w.check(|| check(policy).map_err(in_policy));
        w.needs(policy.rules_needed());
        target.write(w);
        principal.write(w);
        policy.write_keys(w, Rules::V1);
        expected_version.write(w);
        for version in later_versions(w.format()) {
            policy.write_added_keys(w, version);
        }
        w.added(Rules::V5, drop_credit);
    }

    fn read(r: &mut Reader<'_>, _: &'static str) -> Result<Self, Fault> {
        let mut put = PutPolicy {
            target: Stored::read(r, "target")?,
            principal: Stored::read(r, "principal")?,
            policy: Policy::read_keys(r, Rules::V1).map_err(in_policy)?,
            expected_version: Stored::read(r, "expected_version")?,
            drop_credit: false,
        };
        for version in later_versions(r.format) {
            put.policy.read_added_keys(r, version).map_err(in_policy)?;
        }
        put.drop_credit = r.added(Rules::V5, "drop_credit")?;
        check(&put.policy).map_err(in_policy)?;
        Ok(put)
    }
}

/// The versions after the first, up to `format`.
fn later_versions(format: Rules) -> impl Iterator<Item = Rules> {
    (2..=format.number()).filter_map(Rules::from_number)
}

fn check(policy: &Policy) -> Result<(), Fault> {
    match policy.violations().into_iter().next() {
        Some(violation) => Err(Fault::invalid(violation.field, violation.description)),
        None => Ok(()),
    }
}

fn in_policy(fault: Fault) -> Fault {
    fault.within("policy")
}

impl<O: Output> KeySink for Writer<O> {
    fn u32(&mut self, value: u32) {
        Writer::u32(self, value);
    }

    fn u64(&mut self, value: u64) {
        Writer::u64(self, value);
    }

    fn bool(&mut self, value: bool) {
        Writer::bool(self, value);
    }

    fn choice(&mut self, number: u8) {
        Writer::u32(self, number.into());
    }

    fn entries(&mut self, count: usize) {
        self.length(count, usize::MAX);
    }

    fn name(&mut self, text: &str) {
        self.bytes(text.as_bytes(), NAME_BYTES_MAX);
    }
}

impl KeySource for Reader<'_> {
    type Error = Fault;

    fn u32(&mut self, key: &PolicyKey) -> Result<u32, Fault> {
        Reader::u32(self, key.field)
    }

    fn u64(&mut self, key: &PolicyKey) -> Result<u64, Fault> {
        Reader::u64(self, key.field)
    }

    fn bool(&mut self, key: &PolicyKey) -> Result<bool, Fault> {
        Reader::bool(self, key.field)
    }

    fn choice<T>(&mut self, key: &PolicyKey, find: fn(u8) -> Option<T>) -> Result<T, Fault> {
        let number = u8::try_from(Reader::u32(self, key.field)?).ok();
        let unknown = || Fault::malformed(key.field, "is unknown");
        number.and_then(find).ok_or_else(unknown)
    }

    fn entries(&mut self, key: &PolicyKey) -> Result<usize, Fault> {
        // The sizes of maps are checked with the policy. Until then, each entry has to take a byte.
        let is_map = matches!(key.range, KeyRange::Map(_));
        let most = if is_map {
            STORED_BATCH_BYTES_MAX
        } else {
            key.range.entries_max()
        };
        self.length(key.field, most)
    }

    fn name<N>(
        &mut self,
        key: &PolicyKey,
        new: fn(&str) -> Result<N, NameError>,
    ) -> Result<N, Fault> {
        let text = text(self.bytes(key.field)?, key.field)?;
        new(text).map_err(|rule| Fault::invalid(key.field, rule))
    }

    fn out_of_order(&self, key: &PolicyKey) -> Fault {
        let is_map = matches!(key.range, KeyRange::Map(_));
        let names = if is_map { "names" } else { "tenants" };
        Fault::invalid(
            key.field,
            format!("must be in order of the {names}, each once"),
        )
    }

    fn within(fault: Fault, list: &PolicyKey, index: usize) -> Fault {
        fault.within(&format!("{}[{index}]", list.field))
    }
}

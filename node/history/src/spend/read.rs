//! Sums this node's spend as a request asks, from the smallest book that has the names for it.

use super::{Amount, Day, Unwritten};
use crate::OTHER;
use crate::limits::{RECENT_ROWS_MIN, SPEND_ROWS_BYTES_MAX, SPEND_ROWS_MAX};
use crate::read::Failure;
use crate::store::spend::{Book, Holder, SpendTree};
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_admission::lean::LeanSort as _;
use weir_admission::{LabelValue, TargetName, TenantName};
use weir_proto::v1::{self as wire, SpendBy};

/// Bytes of a row in protobuf besides its names, at most.
const ROW_BYTES: usize = 76;

/// The sender of a request for spend, who may see only some targets and tenants.
pub trait Reader: Send + Sync {
    /// True if the reader may see this target.
    fn sees(&self, target: &str) -> bool;
    /// True if the reader may see every target.
    fn sees_all_targets(&self) -> bool;
    /// True if the reader may see this tenant.
    fn sees_tenant(&self, tenant: &str) -> bool;
    /// True if the reader may see every tenant.
    fn sees_all_tenants(&self) -> bool;
    /// A text that two readers have in common only if they see the same, so that they can share a cached answer.
    fn confinement(&self) -> String;
}

/// A valid request for spend.
#[derive(Clone)]
pub struct ReadSpend {
    /// The first day.
    pub from: Day,
    /// The last day.
    pub to: Day,
    /// If set, only the spend of this target is read.
    pub target: Option<TargetName>,
    /// If set, only the spend of this tenant is read.
    pub tenant: Option<TenantName>,
    /// If set, only the spend on this model is read.
    pub model: Option<LabelValue>,
    /// If set, only the spend with this value of the `ledger_label` is read.
    pub label: Option<LabelValue>,
    /// What each row of the answer is the sum of.
    pub by: SpendBy,
    /// The caller, if it may not see all targets and tenants.
    pub confined: Option<Arc<dyn Reader>>,
}

/// True if the rows of a read `by` something are split by a `column`. Two tenants may use the same label, so rows by label are
/// split by tenant too.
pub fn splits(by: SpendBy, column: SpendBy) -> bool {
    by == column || by == SpendBy::Unspecified || (by, column) == (SpendBy::Label, SpendBy::Tenant)
}

impl ReadSpend {
    fn splits(&self, by: SpendBy) -> bool {
        splits(self.by, by)
    }

    /// The book to read, and the names with which its rows must begin.
    fn plan(&self) -> (Book, Vec<&str>) {
        let confined = self.confined.as_ref();
        let tenant = self.tenant.as_ref().map(TenantName::as_str);
        let target = self.target.as_ref().map(TargetName::as_str);
        let needs_tenants = self.splits(SpendBy::Tenant)
            || tenant.is_some()
            || confined.is_some_and(|it| !it.sees_all_tenants());
        let needs_targets = (self.splits(SpendBy::Target) || self.splits(SpendBy::Model))
            || (target.is_some() || self.model.is_some())
            || confined.is_some_and(|it| !it.sees_all_targets());
        let needs_labels = self.splits(SpendBy::Label) || self.label.is_some();
        let (book, names) = match (needs_tenants, needs_targets) {
            _ if needs_labels => (Book::Labels, [tenant, target]),
            (false, _) => (Book::Targets, [target, None]),
            (true, false) => (Book::Tenants, [tenant, None]),
            (true, true) => (Book::Models, [tenant, target]),
        };
        (book, names.into_iter().map_while(|it| it).collect())
    }

    /// True if the read is about this target, and its caller may see it.
    pub(crate) fn wants_target(&self, target: &str) -> bool {
        (self.target.as_ref()).is_none_or(|it| it.as_str() == target)
            && self.confined.as_ref().is_none_or(|it| it.sees(target))
    }

    /// True if the read is of all that was spent on its days.
    pub fn is_of_all(&self) -> bool {
        let is_filtered = self.target.is_some() || self.tenant.is_some() || self.model.is_some();
        !is_filtered && self.label.is_none() && self.confined.is_none()
    }

    /// A name that a book lacks is empty, and [`ReadSpend::plan`] sees to it that nothing depends on that.
    fn wants(&self, holder: &Holder<'_>) -> bool {
        self.wants_target(holder.target)
            && (self.tenant.as_ref()).is_none_or(|it| it.as_str() == holder.tenant)
            && (self.model.as_ref()).is_none_or(|it| it.as_str() == holder.model)
            && (self.label.as_ref()).is_none_or(|it| it.as_str() == holder.label)
            && self.confined.as_ref().is_none_or(|it| {
                let is_named = !holder.tenant.is_empty();
                it.sees_all_tenants() || (is_named && it.sees_tenant(holder.tenant))
            })
    }
}

/// Sums by day, and by target, tenant, model and label with a NUL between them. No name has a control character.
struct Groups<'a> {
    read: &'a ReadSpend,
    by_day: BTreeMap<Option<Day>, BTreeMap<String, Amount>>,
    /// Saves an allocation for each row of a known group.
    names: String,
    rows: usize,
    bytes: usize,
}

impl Groups<'_> {
    fn of(read: &ReadSpend) -> Groups<'_> {
        Groups {
            read,
            by_day: BTreeMap::new(),
            names: String::new(),
            rows: 0,
            bytes: 0,
        }
    }

    fn add(&mut self, holder: &Holder<'_>, day: Day, amount: Amount) -> Result<(), Failure> {
        let read = self.read;
        let tenant = Some(holder.tenant).filter(|it| !it.is_empty());
        let name = |by, name| if read.splits(by) { name } else { "" };
        self.names.clear();
        self.names.extend([
            name(SpendBy::Target, holder.target),
            "\0",
            name(SpendBy::Tenant, tenant.unwrap_or(OTHER)),
            "\0",
            name(SpendBy::Model, holder.model),
            "\0",
            name(SpendBy::Label, holder.label),
        ]);
        let day = read.splits(SpendBy::Day).then_some(day);
        let groups = self.by_day.entry(day).or_default();
        if let Some(sum) = groups.get_mut(&self.names) {
            sum.add(amount);
            return Ok(());
        }
        groups.insert(self.names.clone(), amount);
        self.rows += 1;
        self.bytes += self.names.len() + ROW_BYTES;
        if self.rows > SPEND_ROWS_MAX || self.bytes > SPEND_ROWS_BYTES_MAX {
            return Err(Failure::TooMany);
        }
        Ok(())
    }

    fn into_rows(self) -> Vec<wire::SpendRow> {
        let mut rows = Vec::with_capacity(self.rows);
        for (day, groups) in self.by_day {
            let day = day.map(|it| it.to_string()).unwrap_or_default();
            for (names, amount) in groups.into_iter().filter(|it| !it.1.is_zero()) {
                let mut names = names.split('\0');
                let mut name = || names.next().unwrap_or_default().to_owned();
                let mut row = wire::SpendRow {
                    day: day.clone(),
                    target: name(),
                    tenant: name(),
                    model: name(),
                    label: name(),
                    ..Default::default()
                };
                amount.write_to(&mut row);
                rows.push(row);
            }
        }
        rows
    }
}

/// All rows of a read, by day and names. Days before `first` count as removed.
pub(crate) fn export(
    tree: &SpendTree,
    read: &ReadSpend,
    first: Day,
) -> Result<wire::ExportSpendResponse, Failure> {
    let mut groups = Groups::of(read);
    let (from, kept_from) = (read.from.max(first), tree.kept_from());
    let (range, (book, names), mut rows_read) = (from.max(kept_from)..=read.to, read.plan(), 0u64);
    tree.scan(book, &range, &names, |holder, days| {
        rows_read += 1;
        if !read.wants(holder) {
            return Ok::<(), Failure>(());
        }
        let mut days = days.iter().filter(|(day, _)| range.contains(day));
        if read.splits(SpendBy::Day) {
            return days.try_for_each(|(day, amount)| groups.add(holder, *day, *amount));
        }
        let mut sum = Amount::default();
        days.for_each(|(_, amount)| sum.add(*amount));
        if !sum.is_zero() {
            groups.add(holder, read.from, sum)?;
        }
        Ok(())
    })?;
    let target = read.target.as_ref().map(TargetName::as_str);
    let ranges = tree.ranges(target, |it| read.wants_target(it))?;
    rows_read += ranges.iter().count() as u64;
    let oldest = tree.oldest().map(|it| it.max(first).max(kept_from));
    let lacks_days = from < kept_from && from <= read.to;
    let trouble = lacks_days.then(|| {
        format!("the spend before {kept_from} was removed to stay within history.spend_max_mib")
    });
    if read.confined.is_some() {
        // The exact number would tell how many spend keys the others have.
        let is_costly = rows_read >= RECENT_ROWS_MIN;
        rows_read = u64::from(is_costly) * rows_read.next_power_of_two();
    }
    Ok(wire::ExportSpendResponse {
        rows: groups.into_rows(),
        oldest_day: oldest.map(|it| it.to_string()).unwrap_or_default(),
        trouble: trouble.unwrap_or_default(),
        rows_read,
        ledgers: ranges.to_wire(read.from, read.to),
        first_kept_day: first.0,
    })
}

/// Like [`export`], for a node that has no store.
pub(crate) fn export_unwritten(
    spend: &Unwritten,
    read: &ReadSpend,
) -> Result<wire::ExportSpendResponse, Failure> {
    let mut groups = Groups::of(read);
    spend.amounts.iter().try_for_each(|(spend_key, amount)| {
        let holder = Holder::of(spend_key);
        if read.wants(&holder) && (read.from..=read.to).contains(&spend_key.day) {
            groups.add(&holder, spend_key.day, *amount)?;
        }
        Ok::<(), Failure>(())
    })?;
    let mut ledgers = spend.ranges.to_wire(read.from, read.to);
    ledgers.retain(|it| read.wants_target(&it.target));
    Ok(wire::ExportSpendResponse {
        rows: groups.into_rows(),
        ledgers,
        ..Default::default()
    })
}

/// Adds the present totals to the ledgers whose ranges were read.
pub(crate) fn with_present(
    recorded: Vec<wire::RecordedLedger>,
    present: Vec<wire::RecordedLedger>,
) -> Vec<wire::RecordedLedger> {
    let mut ledgers = present;
    ledgers.extend(recorded);
    ledgers.lean_sort_by(|a, b| (&a.target, a.began_us).cmp(&(&b.target, b.began_us)));
    ledgers.dedup_by(|recorded, present| {
        let is_same = (&recorded.target, recorded.began_us) == (&present.target, present.began_us);
        if is_same {
            present.ranges.append(&mut recorded.ranges);
        }
        is_same
    });
    ledgers
}

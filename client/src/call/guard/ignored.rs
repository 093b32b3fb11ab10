//! Names in a caller's use that the cluster has ignored, which are most likely misspelt.

use crate::limits::IGNORED_NAMES_MAX;
use crate::lock::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use weir_admission::DimensionName;
use weir_proto::v1::{ReleaseRequest, ReleaseResponse, ReportRequest, ReportResponse};

/// The targets and names that a client has warned of.
#[derive(Default)]
pub(crate) struct IgnoredNames(Mutex<BTreeSet<(String, String)>>);

impl IgnoredNames {
    /// Returns the names that the answer to a release says were ignored, and warns of them.
    pub(crate) fn note<'a>(
        &self,
        request: &'a ReleaseRequest,
        answer: &ReleaseResponse,
    ) -> Vec<&'a str> {
        let names = request.actual.keys().zip(0..u32::BITS);
        let ignored = names.filter(|(_, bit)| answer.ignored >> bit & 1 == 1);
        let ignored = Vec::from_iter(ignored.map(|(name, _)| name.as_str()));
        self.warn(&request.target, &request.actual, &ignored);
        ignored
    }

    /// Like [`IgnoredNames::note`], for a report.
    pub(crate) fn note_report<'a>(
        &self,
        request: &ReportRequest,
        answer: &'a ReportResponse,
    ) -> Vec<&'a str> {
        let ignored = Vec::from_iter(answer.ignored.iter().map(String::as_str));
        for call in &request.calls {
            self.warn(&call.target, &call.actual, &ignored);
        }
        ignored
    }

    /// Warns once of each ignored name under which `actual` has lost units.
    pub(crate) fn warn(&self, target: &str, actual: &BTreeMap<String, u64>, ignored: &[&str]) {
        // Readers of a provider's answer give a total with its parts, of which a policy need not count all.
        let tokens = [
            DimensionName::TOKENS,
            DimensionName::INPUT_TOKENS,
            DimensionName::OUTPUT_TOKENS,
        ];
        let has_parts = || {
            tokens.iter().filter(|it| actual.contains_key(**it)).count() > 1
                && actual.contains_key(DimensionName::TOKENS)
        };
        for name in ignored {
            if actual.get(*name).is_none_or(|it| *it == 0) || (tokens.contains(name) && has_parts())
            {
                continue;
            }
            let mut warned = lock(&self.0);
            if warned.len() < IGNORED_NAMES_MAX
                && warned.insert((target.to_owned(), (*name).to_owned()))
            {
                drop(warned);
                tracing::warn!(
                    "the use of {target}: no limit counts {name:?} and no price concerns it, so it is ignored; \
                     `weir ctl target {target}` shows the names that count"
                );
            }
        }
    }
}

/// The names as a list that lasts, so that a receipt stays `Copy`. A process keeps each list once, and has `["..."]` for
/// those beyond its bound.
pub(super) fn lasting(names: &[&str]) -> &'static [&'static str] {
    static LISTS: Mutex<Vec<&'static [&'static str]>> = Mutex::new(Vec::new());
    if names.is_empty() {
        return &[];
    }
    let mut lists = lock(&LISTS);
    if let Some(known) = lists.iter().find(|it| **it == names) {
        return known;
    }
    if lists.len() >= IGNORED_NAMES_MAX {
        return &["..."];
    }
    let list = &*Vec::from_iter(names.iter().map(|it| &*(*it).to_owned().leak())).leak();
    lists.push(list);
    list
}

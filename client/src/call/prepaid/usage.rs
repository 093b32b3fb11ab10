//! Reads the usage in the responses to prepaid calls, by the rules that come with their grants.

use crate::Outcome;
use crate::limits::PREPAID_PROFILES_MAX;
use crate::lock::lock;
use crate::prepaid::{Key, Used};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use weir_admission::Verdict;
use weir_proto::v1::{ProviderResponse, UsageRules};
use weir_usage::{Ended, Tables};

/// The newest tables of each profile, with their text. Not every grant repeats them.
#[derive(Default)]
pub(super) struct Profiles(Mutex<BTreeMap<String, (String, Arc<Tables>)>>);

/// The default knows no dimension, so that calls keep their estimates.
#[derive(Default)]
pub(crate) struct UsageReader {
    tables: Arc<Tables>,
    dimensions: Vec<String>,
    follows_provider: bool,
}

impl Profiles {
    /// The reader of usage under these rules; `None` if the profile's tables have never arrived, or are not understood.
    pub(super) fn reader(&self, rules: &UsageRules) -> Option<UsageReader> {
        let mut known = lock(&self.0);
        let is_same = |(text, _): &(String, _)| *text == rules.tables;
        if !rules.tables.is_empty() && !known.get(&rules.profile).is_some_and(is_same) {
            known.remove(&rules.profile);
            if known.len() >= PREPAID_PROFILES_MAX {
                known.clear();
            }
            let tables = Arc::new(Tables::from_json(&rules.tables)?);
            known.insert(rules.profile.clone(), (rules.tables.clone(), tables));
        }
        Some(UsageReader {
            tables: known.get(&rules.profile)?.1.clone(),
            dimensions: rules.dimensions.clone(),
            follows_provider: rules.follows_provider,
        })
    }
}

impl UsageReader {
    /// Completes what the caller has said of its use, as a node does for a single call. Marks a response that has broken off.
    pub(crate) fn complete(
        &self,
        key: &Key,
        outcome: &Outcome,
        response: &mut ProviderResponse,
        used: &mut Used,
    ) {
        let verdict = match outcome {
            Outcome::Ok => Verdict::Ok,
            Outcome::Failed => Verdict::Failed,
            Outcome::Throttled { .. } => Verdict::Throttled,
            Outcome::NotSent => return,
        };
        let usage = self.tables.read(&response.usage);
        let ended = Ended::new(response.status, response.partial, verdict, usage);
        response.partial = ended.is_partial;
        let named = |name: &str| self.dimensions.iter().find(|it| *it == name);
        for (name, counting) in self
            .tables
            .dimension
            .iter()
            .filter(|_| self.follows_provider)
        {
            if named(name).is_some() && used.get(key, name).is_none() {
                used.count_for_provider(name, ended.counted(counting));
            }
        }
        for (name, units) in ended.actual(named) {
            if used.get(key, name).is_none() {
                used.set(key, name, units);
            }
        }
    }
}

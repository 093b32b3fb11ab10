//! Reads the usage in the responses to prepaid calls, by the rules that come with their grants.

use crate::Outcome;
use crate::limits::PREPAID_PROFILES_MAX;
use crate::lock::lock;
use crate::prepaid::{End, Permit, PrepaidKey};
use crate::provider::{self, local};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use weir_admission::Verdict;
use weir_proto::v1::{ProviderResponse, UsageRules};
use weir_usage::{Ended, FurtherTables, Reply, Tables};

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
        let given = match rules.full_tables.as_str() {
            "" => &rules.tables,
            _ => &rules.full_tables,
        };
        let is_same =
            |(text, _): &(String, _)| text.strip_prefix(given) == Some(&rules.further_tables);
        if !given.is_empty() && !known.get(&rules.profile).is_some_and(is_same) {
            known.remove(&rules.profile);
            if known.len() >= PREPAID_PROFILES_MAX {
                known.clear();
            }
            let mut tables = Tables::from_json(given)?;
            tables.further = FurtherTables::from_json(&rules.further_tables);
            let text = format!("{given}{}", rules.further_tables);
            known.insert(rules.profile.clone(), (text, Arc::new(tables)));
        }
        Some(UsageReader {
            tables: known.get(&rules.profile)?.1.clone(),
            dimensions: rules.dimensions.clone(),
            follows_provider: rules.follows_provider,
        })
    }
}

impl UsageReader {
    /// Reads the response of a call that ends, as a node does for a single call. Marks a response that has broken off.
    pub(crate) fn complete(&self, key: &PrepaidKey, permit: &Permit, end: &mut End) {
        let (Some(response), used) = (&mut end.response, &mut end.used) else {
            return;
        };
        let ended = if permit.is_billed() {
            self.read(response, permit.allows_output(key))
        } else {
            let verdict = match end.outcome {
                Outcome::Ok => Verdict::Ok,
                Outcome::Failed => Verdict::Failed,
                Outcome::Throttled { .. } => Verdict::Throttled,
                Outcome::NotSent => return,
            };
            let usage = self.tables.read(&response.usage);
            Ended::new(response.status, response.partial, verdict, usage)
        };
        response.partial = ended.is_partial;
        let named = |name: &str| self.dimensions.iter().find(|it| *it == name);
        let countings = self.tables.dimension.iter();
        for (name, counting) in countings.filter(|_| self.follows_provider) {
            if named(name).is_some() && used.get(key, name).is_none() {
                used.count_for_provider(name, ended.counted(counting));
            }
        }
        if permit.is_billed() {
            end.ended = Some(Box::new(ended));
            return;
        }
        for (name, units) in ended.actual(named) {
            if used.get(key, name).is_none() {
                used.set(key, name, units);
            }
        }
    }

    fn read(&self, response: &ProviderResponse, allows_output: Option<bool>) -> Ended {
        let headers = response.headers.iter();
        let headers = Vec::from_iter(headers.map(|(name, value)| (&**name, &**value)));
        // A stream that an error has ended was not cut by its reader.
        let has_error_event = !response.error.is_empty() && response.output_bytes.is_some();
        self.tables.end(&Reply {
            status: response.status,
            is_cut: response.partial && !has_error_event,
            verdict: match local::verdict(response).0 {
                provider::Verdict::Ok => Verdict::Ok,
                provider::Verdict::Failed => Verdict::Failed,
                provider::Verdict::Throttled => Verdict::Throttled,
                provider::Verdict::Overloaded => Verdict::Overloaded,
                provider::Verdict::Exhausted => Verdict::Exhausted,
                provider::Verdict::TooLarge => Verdict::TooLarge,
            },
            error: &response.error,
            usage: &response.usage,
            headers: &headers,
            service_tier: &response.service_tier,
            output_bytes: response.output_bytes,
            is_background: response.background,
            allows_output,
        })
    }
}

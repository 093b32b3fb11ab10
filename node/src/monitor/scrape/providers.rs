//! Metrics of provider accounts. Callers choose providers and models, so the number of their series is bounded here.

use super::{TargetLabels, gauge};
use crate::limits::METRIC_SERIES_MAX;
use crate::telemetry::metrics::label_value;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use std::time::Duration;
use weir_admission::{FollowedLimit, Health, HoldCause, LabelValue, ProviderAccount, TargetName};

/// The pace of an account without backoff, in percent.
const FULL_PACE: u32 = 100;

#[derive(Clone, Debug, EncodeLabelSet)]
struct AccountLabels {
    target: String,
    provider: String,
    /// The first of the models that share the account. No model is in two.
    model: String,
}

impl AccountLabels {
    fn and(&self, name: &'static str, value: &str) -> [(&'static str, String); 4] {
        [
            ("target", self.target.clone()),
            ("provider", self.provider.clone()),
            ("model", self.model.clone()),
            (name, label_value(value)),
        ]
    }
}

/// Name, help and value of a metric.
type Metric<Value> = (&'static str, &'static str, Value);
type OfAccount = fn(&ProviderAccount) -> f64;
type OfLimit = fn(&ProviderAccount, &FollowedLimit) -> Option<u64>;

const ACCOUNT_GAUGES: [Metric<OfAccount>; 5] = [
    (
        "provider_failures",
        "Failures that the circuit breaker of an upstream's account has counted since its last success",
        |it| f64::from(it.failures),
    ),
    (
        "provider_waiting_calls",
        "Calls that wait for a provider account",
        |it| it.waiting as f64,
    ),
    (
        "provider_backoff_ratio",
        "The part of the pace that is left while the provider is overloaded; 1 without backoff",
        |it| f64::from(it.pace_percent) / f64::from(FULL_PACE),
    ),
    (
        "provider_reporters",
        "Workers whose newest responses count, at most 7",
        |it| f64::from(it.reporters),
    ),
    (
        "provider_outvoted_seconds",
        "How long one worker has been reporting what the other workers do not confirm",
        |it| Duration::from_micros(it.outvoted_for).as_secs_f64(),
    ),
];

const LIMIT_GAUGES: [Metric<OfLimit>; 8] = [
    (
        "provider_period_seconds",
        "The period of a provider's limit, to which its units refer",
        |_, it| Some(Duration::from_micros(it.per).as_secs()),
    ),
    (
        "provider_reported_units",
        "The limit that the provider reports; absent if it reports none",
        |_, it| it.reported,
    ),
    (
        "provider_outside_units",
        "Units of the limit that programs outside this target are inferred to use",
        |_, it| Some(it.outside),
    ),
    (
        "provider_found_units",
        "How far the search for the cap has got",
        |_, it| Some(it.found),
    ),
    ("provider_cap_units", "The cap in force", |_, it| {
        Some(it.cap)
    }),
    (
        "provider_pace_units",
        "Units per period at which calls start, at most the cap",
        |_, it| Some(it.pace),
    ),
    (
        "provider_used_units",
        "Units that count against the cap now",
        |_, it| Some(it.used),
    ),
    (
        "provider_binding",
        "1 for the limit that the account's calls wait for",
        |account, it| Some(u64::from(account.binding.as_ref() == Some(&it.name))),
    ),
];

const CAUSES: [(HoldCause, &str); 3] = [
    (HoldCause::RetryAfter, "retry_after"),
    (HoldCause::Exhausted, "exhausted"),
    (HoldCause::Unpaid, "unpaid"),
];

const SCOPES: [(Health, &str); 2] = [(Health::Down, "all"), (Health::DownForSome, "some")];

/// The targets that have a provider, and up to [`METRIC_SERIES_MAX`] of their accounts and as many limits.
#[derive(Default)]
pub(super) struct Providers {
    targets: Vec<(String, u64)>,
    /// The accounts that an alert could be about. They go first, so that no number of others hides them.
    troubled: Vec<(AccountLabels, ProviderAccount)>,
    calm: Vec<(AccountLabels, ProviderAccount)>,
}

impl Providers {
    pub(super) fn add(&mut self, target: &TargetName, accounts: Vec<ProviderAccount>) {
        let target = label_value(target.as_str());
        self.targets.push((target.clone(), accounts.len() as u64));
        for account in accounts {
            let is_troubled = account.hold.is_some()
                || account.pace_percent < FULL_PACE
                || account.health != Health::Up
                || account.outvoted_for > 0;
            let list = if is_troubled {
                &mut self.troubled
            } else {
                &mut self.calm
            };
            if list.len() < METRIC_SERIES_MAX {
                let text = |it: Option<&LabelValue>| label_value(it.map_or("", LabelValue::as_str));
                let labels = AccountLabels {
                    target: target.clone(),
                    provider: text(account.provider.as_ref()),
                    model: text(account.models.first()),
                };
                list.push((labels, account));
            }
        }
    }

    fn accounts(&self) -> impl Iterator<Item = &(AccountLabels, ProviderAccount)> {
        let all = self.troubled.iter().chain(&self.calm);
        all.take(METRIC_SERIES_MAX)
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let targets = self.targets.iter().cloned();
        let targets = targets.map(|(target, count)| (TargetLabels { target }, count));
        let help = "Pairs of a provider and a model that the target follows; it can have 128";
        gauge(encoder, "provider_accounts", help, targets)?;
        for (name, help, value) in ACCOUNT_GAUGES {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (labels, account) in self.accounts() {
                ConstGauge::new(value(account)).encode(metric.encode_family(labels)?)?;
            }
        }
        let holds = self.accounts().flat_map(|(labels, account)| {
            let is_held = |cause| u64::from(account.hold == Some(cause));
            CAUSES.map(|(cause, word)| (labels.and("cause", word), is_held(cause)))
        });
        let help = "1 while a provider account is held, by cause: retry_after, exhausted or unpaid";
        gauge(encoder, "provider_held", help, holds)?;
        let downs = self.accounts().flat_map(|(labels, account)| {
            let is_down = |health| u64::from(account.health == health);
            SCOPES.map(|(health, word)| (labels.and("scope", word), is_down(health)))
        });
        let help =
            "1 while routed calls avoid a failing upstream's model, by scope: all or some tenants";
        gauge(encoder, "provider_down", help, downs)?;
        for (name, help, value) in LIMIT_GAUGES {
            let limits = self.accounts().flat_map(|(labels, account)| {
                let limits = account.limits.iter();
                limits.map(move |limit| (labels, limit, value(account, limit)))
            });
            let samples = limits.take(METRIC_SERIES_MAX);
            let samples = samples.filter_map(|(labels, limit, value)| {
                Some((labels.and("limit", limit.name.as_str()), value?))
            });
            gauge(encoder, name, help, samples)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::collector::Collector;
    use prometheus_client::registry::Registry;
    use weir_admission::{Bound, DimensionName, LimitName, ProviderWindow};

    struct Fixed(Providers);

    impl fmt::Debug for Fixed {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("Fixed")
        }
    }

    impl Collector for Fixed {
        fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
            self.0.encode(&mut encoder)
        }
    }

    fn account(model: &str, hold: Option<HoldCause>) -> ProviderAccount {
        let limit = |name| FollowedLimit {
            name: LimitName::new(name).unwrap(),
            dimension: DimensionName::new(name).unwrap(),
            per: 60_000_000,
            window: ProviderWindow::Bucket,
            reported: (name == "tokens").then_some(400),
            outside: 120,
            found: 390,
            cap: 266,
            pace: 133,
            used: 100,
            bound: Bound::Backoff,
        };
        ProviderAccount {
            provider: None,
            models: vec![LabelValue::new(model).unwrap()],
            limits: vec![limit("requests"), limit("tokens")],
            binding: LimitName::new("tokens").ok(),
            waiting: 2,
            pace_percent: if hold.is_some() { 50 } else { 100 },
            hold,
            held_for: 0,
            probe_in: 0,
            reporters: 3,
            outvoted_for: 0,
            silent_for: None,
            health: Default::default(),
            failures: 0,
        }
    }

    #[test]
    fn any_number_of_calm_accounts_hides_no_troubled_one() {
        let (mut all, target) = (Providers::default(), TargetName::new("t").unwrap());
        let mut accounts = Vec::from_iter((0..1500).map(|i| account(&format!("m{i}"), None)));
        accounts.push(account("a\"}\\", Some(HoldCause::Unpaid)));
        accounts.push(ProviderAccount {
            health: Health::Down,
            failures: 5,
            ..account("dead", None)
        });
        all.add(&target, accounts);
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(Fixed(all)));
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let labels = r#"{target="t",provider="",model="a\"}\\""#;
        for (name, rest) in [
            ("held", r#",cause="unpaid"} 1"#),
            ("held", r#",cause="exhausted"} 0"#),
            ("backoff_ratio", "} 0.5"),
            ("reported_units", r#",limit="tokens"} 400"#),
            ("outside_units", r#",limit="tokens"} 120"#),
            ("found_units", r#",limit="tokens"} 390"#),
            ("cap_units", r#",limit="tokens"} 266"#),
            ("pace_units", r#",limit="tokens"} 133"#),
            ("used_units", r#",limit="tokens"} 100"#),
            ("binding", r#",limit="tokens"} 1"#),
            ("binding", r#",limit="requests"} 0"#),
        ] {
            let line = format!("provider_{name}{labels}{rest}");
            assert!(text.lines().any(|it| it == line), "{line}");
        }
        for line in [
            r#"provider_down{target="t",provider="",model="dead",scope="all"} 1"#,
            r#"provider_down{target="t",provider="",model="dead",scope="some"} 0"#,
            r#"provider_failures{target="t",provider="",model="dead"} 5"#,
        ] {
            assert!(text.contains(line), "{line}");
        }
        let series = |name| text.matches(&format!("\nprovider_{name}{{")).count();
        assert_eq!(
            ["reporters", "cap_units", "reported_units"].map(series),
            [1000, 1000, 500]
        );
        assert!(text.contains("provider_accounts{target=\"t\"} 1502\n"));
    }
}

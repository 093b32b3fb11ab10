//! The features that a run adds to the targets of [`billing`](crate::billing), [`credit`](crate::credit) and
//! [`routing`](crate::routing), so that the judge of each meets its own subject together with the others.
//!
//! | feature | billed callers | customers | routed callers |
//! |---|---|---|---|
//! | `credit` | Their budget is credit. | They always have it. | Each tenant has ample credit. |
//! | `slots` | Two models need slots, so only the others are prepaid. | Each tenant has ample slots. | One upstream has too few. |
//! | `upstreams` | | Three serve their calls, at two prices. | They always have them. |
//! | `policy_changes` | Their budget's cap changes. | The caps on their provider change. | They always have them. |
//! | `upgrade` | They begin after it. | The same. | The same. |

use crate::Cluster;
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use weir_admission::limits::TTL_MAX;
use weir_proto::v1;
use weir_raft::FeatureLevel;

/// The name of the limit on running calls.
pub(crate) const SLOTS: &str = "running";
/// A cap that no run comes near.
pub(crate) const AMPLE: u64 = 100_000_000_000;
/// More calls than ever run at once.
pub(crate) const AMPLE_SLOTS: u64 = 10_000;
/// How often callers look whether an upgrade has ended.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Which features a run adds; by default none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mix {
    /// Money that never resets.
    pub credit: bool,
    /// A limit on running calls.
    pub slots: bool,
    /// Calls that leave the choice of their upstream to the cluster.
    pub upstreams: bool,
    /// New versions of the policy while calls run and faults strike.
    pub policy_changes: bool,
    /// True if the cluster begins at feature level 4. It follows from the faults of a run, and is not drawn here.
    pub upgrade: bool,
}

impl Mix {
    /// All that can be drawn.
    pub const ALL: Mix = Mix {
        credit: true,
        slots: true,
        upstreams: true,
        policy_changes: true,
        upgrade: false,
    };

    /// Each feature has an even chance.
    pub(crate) fn draw(rng: &mut impl Rng) -> Mix {
        Mix {
            credit: rng.random(),
            slots: rng.random(),
            upstreams: rng.random(),
            policy_changes: rng.random(),
            upgrade: false,
        }
    }

    /// Returns when each member has learned of the newest feature level, and at once without an upgrade. Until then a node
    /// rightly treats calls as release 1.0 does, for which the judges do not allow.
    pub(crate) async fn wait_for_upgrade(self, cluster: &Cluster) {
        let (mut raised, mut is_done) = (BTreeSet::new(), !self.upgrade);
        while !is_done {
            tokio::time::sleep(LOOK_EVERY).await;
            for node in cluster.nodes() {
                let catalog = cluster.catalog(node);
                if let Some(catalog) = catalog.filter(|it| it.level == FeatureLevel::NEWEST) {
                    raised.insert(node);
                    is_done |= catalog.members.keys().all(|it| raised.contains(it));
                }
            }
        }
    }
}

/// A limit on running calls. Its slots outlast the faults, so callers need no heartbeats.
pub(crate) fn slots(cap: u64) -> v1::ScopedLimit {
    v1::ScopedLimit {
        name: SLOTS.into(),
        dimension: "requests".into(),
        cap,
        kind: v1::ScopedKind::Slots.into(),
        ttl_us: Some(TTL_MAX),
        ..v1::ScopedLimit::default()
    }
}

/// A limit's `only` for these values of a label.
pub(crate) fn only(label: &str, values: &[&str]) -> BTreeMap<String, v1::Names> {
    let names = values.iter().map(|it| (*it).to_owned()).collect();
    [(label.to_owned(), v1::Names { names })].into()
}

/// The caps of a provider or an upstream on requests and tokens in a period.
pub(crate) fn provider_limits(requests: u64, tokens: u64, per_us: u64) -> Vec<v1::ProviderLimit> {
    let limit = |dimension: &str, cap: u64| v1::ProviderLimit {
        name: dimension.into(),
        dimension: dimension.into(),
        per_us,
        cap: Some(cap),
        ..v1::ProviderLimit::default()
    };
    vec![limit("requests", requests), limit("tokens", tokens)]
}

/// The prices of a target or an upstream with one model, whose tokens cost so many pico-USD each.
pub(crate) fn token_prices(model: &str, price: u64) -> BTreeMap<String, v1::LabelPrices> {
    let pico_usd = [("tokens".into(), price)].into();
    let values = [(model.into(), v1::UnitPrices { pico_usd })].into();
    [("model".into(), v1::LabelPrices { values })].into()
}

//! Callers whose bills are judged, and a provider that keeps its own invoice of them.
//!
//! A judge that prices the use in the log agrees with any wrong reading of a response. So the `provider` here first
//! decides what it generates for a call, bills that by its `tariff`, and only then writes a response in some real
//! provider's form. Neither knows `weir-usage` or the rules.
//!
//! The callers deal out every [`Ending`] on every [`Route`] that can have it, with the `library` and over `http`. Each
//! call has a tenant of its own, so that every booking can be traced to its call. Only a burst of prepaid calls shares one.
//!
//! | second | what happens |
//! |---|---|
//! | until 46 | Calls begin, and most of them end. |
//! | 54 | Ungated calls that have outlasted their outage end. |
//! | 58 | The `operator` doubles all prices, which must not concern any call. |
//! | 60 | The nodes' clocks [leap](LEAP), and all grants that are left expire. |
//! | 63 | The operator takes the ledger, as it has done all along, so that corrections become refunds. |
//! | 64 | Late and repeated releases and reports arrive. |
//! | 68 | The operator closes the books, and reads the spend. |

mod ending;
mod http;
mod library;
mod operator;
mod provider;
pub mod record;
mod scene;
mod tariff;

pub use self::ending::{Ending, Route};
pub use self::record::Bills;
pub(crate) use self::tariff::{BUDGET, CALLS};

use self::scene::Scene;
use crate::Cluster;
use crate::mix::Mix;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use weir_admission::limits::UNRELEASED_MEMORY_MIN;

/// The target of these callers.
pub const TARGET: &str = "bills/chat";
/// When the simulation has to let the clocks of all nodes leap ...
pub const LEAP_AT: Duration = Duration::from_secs(60);
/// ... and how far: a minute more than a grant lives. To simulate that time would take ten times as long as the rest.
pub const LEAP: Duration = Duration::from_micros(UNRELEASED_MEMORY_MIN + 60_000_000);
/// When all has settled.
pub const END: Duration = Duration::from_secs(71);

const LAST_CALL: Duration = Duration::from_secs(46);
const UNGATED_CALLS_END: Duration = Duration::from_secs(54);
const PRICES_CHANGE: Duration = Duration::from_secs(58);
const ESTIMATES_TAKEN: Duration = Duration::from_secs(63);
const LATE_ENDS: Duration = Duration::from_secs(64);
pub(crate) const BOOKS_CLOSE: Duration = Duration::from_secs(68);

/// The host of most callers, and that of a process which is killed while it prepays.
const HOSTS: [&str; 2] = ["billed", "billed-killed"];

/// What the callers know of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The source of all that callers and provider choose.
    pub seed: u64,
    /// From then on the cluster is healthy: at second 40 or before.
    pub healed_at: Duration,
    /// True if the cluster stays at feature level 4. Policy and callers then use only what that knows.
    pub is_at_level_4: bool,
    /// The further features of the target. A cluster that stays at level 4 can have none.
    pub mix: Mix,
}

/// Callers that run as long as their simulation is stepped.
pub struct Callers {
    scene: Rc<Scene>,
}

impl Callers {
    /// Adds the callers' hosts to a simulation that has not begun, and has the nodes prepay and record their spend.
    pub fn in_turmoil(sim: &mut turmoil::Sim<'_>, cluster: &Cluster, setting: Setting) -> Callers {
        for node in cluster.nodes() {
            cluster.configure(node, |config| {
                config.http.prepaid = true;
                config.history.retention_hours = 1;
            });
        }
        let scene = Rc::new(Scene::new(setting, cluster.endpoints()));
        let [usual, killed] = HOSTS;
        let (first, second) = (scene.clone(), scene.clone());
        let cluster = cluster.clone();
        sim.host(usual, move || host(first.clone(), cluster.clone()));
        sim.host(killed, move || library::prepay_and_die(second.clone()));
        Callers { scene }
    }

    /// The names of their hosts. They may be cut off, but not crashed.
    pub fn hosts(&self) -> Vec<String> {
        HOSTS.map(str::to_owned).into()
    }

    /// All that has happened so far. [`Bills::exits`] is left to whoever has watched the nodes.
    pub fn finish(self) -> Bills {
        self.scene.finish()
    }
}

async fn host(scene: Rc<Scene>, cluster: Cluster) -> turmoil::Result {
    scene.setting.mix.wait_for_upgrade(&cluster).await;
    operator::open(&scene).await;
    http::start(&scene);
    spawn_local(operator::run(scene.clone()));
    library::run(scene).await
}

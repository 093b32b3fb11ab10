//! A service whose calls are routed among upstreams that change, hang and die.
//!
//! Each `caller` makes one call after the other over HTTP, and sends it to the upstream that its grant names. One more
//! uses the `library`, which also sends calls in an outage. The mock `upstreams` keep their own count and invoice in the
//! [`record`]. The `operator` draws their terms, and writes them into the policy. Each call has a row of its own in the
//! ledger, so the judge needs no log.
//!
//! | second | what happens |
//! |---|---|
//! | 4 to 40 | Each upstream refuses connections for some seconds, and for some others takes calls and never answers. |
//! | until 40 | Every few seconds the upstreams get other caps, prices and `spill_after`. Some leave the policy, and return. |
//! | until 48 | New calls begin, somewhat more than the upstreams can serve. |
//! | then | The ledger is read. |

mod caller;
mod library;
mod operator;
pub mod record;
mod upstreams;

pub use self::record::Traffic;

use self::upstreams::Upstreams;
use crate::Cluster;
use crate::mix::Mix;
use crate::sim::{Service, net_pico_usd};
use futures::future::{join_all, join3};
use record::Row;
use serde_json::Value;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use weir_client::{Client, Mode, Options};

/// The target of the routed calls.
pub const TARGET: &str = "llm/chat";
/// The upstreams. The first is in every policy.
pub const UPSTREAMS: [&str; 3] = ["east", "west", "spare"];
/// The upstream that has slots in some runs. Calls have another, so grants that nobody has heard of can stop only this one.
pub const WITH_SLOTS: &str = UPSTREAMS[1];
/// The period of their limits.
pub const PERIOD: Duration = Duration::from_secs(5);
/// By then the cluster and all upstreams have recovered.
pub const RECOVERED: Duration = Duration::from_secs(45);
/// When all has settled.
pub const END: Duration = Duration::from_secs(60);

/// No call begins later.
const LAST_CALL: Duration = Duration::from_secs(48);
/// From then on the upstreams are well, and keep their terms.
const CALM: Duration = Duration::from_secs(40);
/// Those over HTTP. Each has a call under way at a time. With the library's, their calls are fewer than the rows of a ledger's page.
const CALLERS: usize = 5;
/// The library's patience with a silent cluster. It is short, so that even an election makes some calls go out ungated.
const UNGATED_AFTER: Duration = Duration::from_secs(1);
/// The only model.
const MODEL: &str = "chat";
/// The label that has a call's id, and gives it a row in the ledger.
const CALL: &str = "call";
/// The slots of [`WITH_SLOTS`]: fewer than there are callers.
const SLOTS_CAP: u64 = 2;
/// The name of the limit of credit.
const CREDIT: &str = "credit";
const HOST: &str = "router";

type Router = Service<Traffic>;

/// Callers that run as long as their simulation is stepped.
pub struct RoutedCallers(Rc<Router>);

impl RoutedCallers {
    /// Adds their host to a simulation that has not begun. `seed` decides all that callers, operator and upstreams choose.
    pub fn in_turmoil(
        sim: &mut turmoil::Sim<'_>,
        cluster: &Cluster,
        seed: u64,
        mix: Mix,
    ) -> RoutedCallers {
        let router = Rc::new(Router::new(seed, cluster.endpoints()));
        let hosted = router.clone();
        let options = cluster
            .client_options()
            .mode(Mode::Open)
            .ungated_after(UNGATED_AFTER);
        let cluster = cluster.clone();
        sim.host(HOST, move || {
            host(hosted.clone(), options.clone(), cluster.clone(), mix)
        });
        RoutedCallers(router)
    }

    /// The name of their host. It may be cut off, but not crashed.
    pub fn host(&self) -> String {
        HOST.to_owned()
    }

    /// All that has happened so far.
    pub fn finish(self) -> Traffic {
        self.0.finish()
    }
}

async fn host(router: Rc<Router>, options: Options, cluster: Cluster, mix: Mix) -> turmoil::Result {
    spawn_local(router.clone().check_health(TARGET));
    let upstreams = Upstreams::draw(&router);
    router.record().slots = mix.slots.then_some(SLOTS_CAP);
    mix.wait_for_upgrade(&cluster).await;
    operator::revise(&router, mix).await;
    let callers = (0..CALLERS).map(|number| caller::run(&router, &upstreams, number));
    let library = library::run(&router, &upstreams, Client::new(options)?);
    join3(operator::run(&router, mix), join_all(callers), library).await;
    let path = format!("/v1/ledger?target={TARGET}");
    let ledger = router.deliver(&path, None).await;
    let rows = ledger["rows"].as_array().into_iter().flatten();
    let rows = Vec::from_iter(rows.map(|row| Row {
        call: row["label"].as_str().unwrap_or_default().to_owned(),
        bookings: row["calls"].as_u64().unwrap_or(0),
        pico_usd: net_pico_usd(row),
    }));
    if mix.credit {
        let used = credit_used(&router, &ledger).await;
        router.record().credit_used = Some(used);
    }
    router.record().ledger = Some(rows);
    std::future::pending().await
}

/// The micro-USD that the credit of all tenants in the ledger counts.
async fn credit_used(router: &Router, ledger: &Value) -> u64 {
    let rows = ledger["rows"].as_array().into_iter().flatten();
    let mut used = 0;
    for tenant in BTreeSet::from_iter(rows.filter_map(|row| row["tenant"].as_str())) {
        let path = format!("/v1/quota?target={TARGET}&tenant={tenant}");
        let quota = router.deliver(&path, None).await;
        let mut limits = quota["limits"].as_array().into_iter().flatten();
        let credit = limits.find(|it| it["name"] == CREDIT);
        used += credit.and_then(|it| it["used"].as_u64()).unwrap_or(0);
    }
    used
}

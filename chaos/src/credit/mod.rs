//! A service that sells credit: its customers, the payments that it passes on, and its receiver of notices.
//!
//! Each `customer` takes one [step](record::Step) after the other, and repeats its requests until the cluster has
//! acknowledged them. So the balance after each step follows from the steps alone, whatever the faults did. Copies of its
//! requests arrive at other nodes, at the same time and long afterwards, and must change nothing.
//!
//! | second | what happens |
//! |---|---|
//! | until 18 | The `receiver` is down for a while, answers slowly, or never. |
//! | until 45 | Customers call, pay, take payments back, are charged and refunded, and get terms. |
//! | then | They cancel the asks that may have been granted without their knowledge, and read their statements. |

mod customer;
mod policy;
mod receiver;
pub mod record;
mod shop;

pub use self::policy::{BUDGETS, Budget, CREDIT, MEMBER, MEMBERS, PLAN, TENANTS, policy};
pub use self::record::Sales;

use self::receiver::Receiver;
use self::shop::Shop;
use crate::Cluster;
use crate::mix::Mix;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_local;

/// The target of the customers.
pub const TARGET: &str = "shop/chat";
/// When all has settled.
pub const END: Duration = Duration::from_secs(60);

/// No step begins later. The cluster must have recovered by then.
const LAST_STEP: Duration = Duration::from_secs(45);
const HOST: &str = "shop";

/// What the customers and their judge know of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The source of all that customers, provider and receiver choose.
    pub seed: u64,
    /// False if a majority's clocks may be wrong, so that a week or a month may end. Only credit is judged then.
    pub clocks_are_right: bool,
    /// The further features of the target.
    pub mix: Mix,
}

/// Customers that run as long as their simulation is stepped.
pub struct Customers {
    shop: Rc<Shop>,
    receiver: Arc<Receiver>,
}

impl Customers {
    /// Adds their host to a simulation that has not begun, and has all nodes send their notices to the receiver.
    pub fn in_turmoil(
        sim: &mut turmoil::Sim<'_>,
        cluster: &Cluster,
        setting: Setting,
    ) -> Customers {
        let shop = Rc::new(Shop::new(setting.seed, cluster.endpoints()));
        let receiver = Arc::new(Receiver::new(shop.draw(0..u64::MAX)));
        cluster.send_notices_to(receiver.clone());
        let (hosted, cluster, mix) = (shop.clone(), cluster.clone(), setting.mix);
        sim.host(HOST, move || host(hosted.clone(), cluster.clone(), mix));
        Customers { shop, receiver }
    }

    /// The name of their host. It may be cut off, but not crashed.
    pub fn host(&self) -> String {
        HOST.to_owned()
    }

    /// All that has happened so far.
    pub fn finish(self) -> Sales {
        Sales {
            notices: self.receiver.finish(),
            ..self.shop.finish()
        }
    }
}

async fn host(shop: Rc<Shop>, cluster: Cluster, mix: Mix) -> turmoil::Result {
    spawn_local(shop.clone().check_health(TARGET));
    mix.wait_for_upgrade(&cluster).await;
    shop.put_policy(mix, 0).await;
    for tenant in TENANTS {
        spawn_local(customer::run(shop.clone(), tenant, mix));
    }
    if mix.policy_changes {
        shop.keep_changing_policy(mix).await;
    }
    std::future::pending().await
}

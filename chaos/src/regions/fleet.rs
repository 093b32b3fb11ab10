//! The workers of one region.

use super::figures::{Start, Starts};
use super::plan::{
    FIRST, LOWER, Load, Plan, REQUESTS, Region, SPREAD, TARGET, TENANTS, WORK_BEGINS, Weighted,
};
use futures::future::try_join_all;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::time::Duration;
use tokio::time::sleep;
use weir_client::{Call, Client, Error, Mode, Options, Outcome};

/// How long the provider takes.
const CALL: Duration = Duration::from_millis(500);
/// Mean time between two calls of a worker of the first priority.
const EVERY: Duration = Duration::from_secs(12);
/// How long [`Load::Moving`] stays in a region, in seconds.
const STAY_S: u64 = 30;

/// Workers that share one client, and never send without a grant.
pub(super) struct Fleet<'a> {
    pub(super) plan: &'a Plan,
    pub(super) region: Region,
    pub(super) starts: &'a Starts,
    /// Time since the run began.
    pub(super) now: &'a dyn Fn() -> Duration,
}

impl Fleet<'_> {
    /// Works until it is dropped, or gets an error other than an outage.
    pub(super) async fn run(self, options: Options) -> anyhow::Result<()> {
        sleep(WORK_BEGINS.saturating_sub((self.now)())).await;
        let client = Client::new(options.mode(Mode::Closed).region(self.region.name()))?;
        let mut rng = StdRng::seed_from_u64(self.plan.seed.rotate_left(2) ^ self.region as u64);
        let workers = self.workers().into_iter();
        try_join_all(workers.map(|worker| self.work(&client, worker, StdRng::from_rng(&mut rng))))
            .await?;
        Ok(())
    }

    /// The priority and tenant of each.
    fn workers(&self) -> Vec<(Weighted, Weighted)> {
        let (first_percent, busy) = match (self.plan.load, self.region) {
            (Load::Below, _) => (85, 0),
            (Load::Even, _) => (20, 7),
            (Load::Far, Region::Au) | (Load::Moving, _) => (20, 18),
            (Load::Far, _) => (20, 1),
        };
        let first = (EVERY * self.plan.cap * first_percent / 100 / 3).as_millis()
            / self.plan.per.as_millis();
        let first = (0..first)
            .zip(TENANTS.into_iter().cycle())
            .map(|(_, tenant)| (FIRST, tenant));
        let queues = LOWER.map(|priority| TENANTS.map(|tenant| (priority, tenant)));
        first.chain(queues.concat().repeat(busy)).collect()
    }

    async fn work(
        &self,
        client: &Client,
        (priority, tenant): (Weighted, Weighted),
        mut rng: StdRng,
    ) -> Result<(), Error> {
        loop {
            if priority == FIRST {
                // Exponential pauses: calls come in clumps, as those of people do.
                sleep((EVERY - CALL).mul_f64(-(1.0 - rng.random::<f64>()).ln())).await;
            } else if self.plan.load == Load::Moving {
                while (self.now)().as_secs() / STAY_S % 3 != self.region as u64 {
                    sleep(CALL).await;
                }
            }
            let call = Call::new(TARGET, tenant.0, priority.0).cost(REQUESTS, 1);
            let asked = (self.now)();
            let guard = loop {
                match client.admit_wait(&call).await {
                    Err(Error::Unavailable { .. }) => sleep(CALL).await,
                    admitted => break admitted?,
                }
            };
            let sent = (self.now)();
            self.starts.add(Start {
                region: self.region,
                priority,
                tenant,
                waited: sent - asked,
                arrived: sent + rng.random_range(Duration::ZERO..SPREAD),
            });
            sleep(CALL).await;
            match guard.settle(Outcome::Ok, [(REQUESTS, 1)]).await {
                Ok(_) | Err(Error::Unavailable { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

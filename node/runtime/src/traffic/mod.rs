//! `weir dev --traffic`: a small fleet that gives the console something to show.
//!
//! It creates the targets of `policies.toml`, books the payments of its `customers`, and then makes the calls of its `workload`
//! through the ordinary client until the cluster stops. Calls arrive whether or not earlier ones wait, as those of many users do.

mod customers;
mod workload;

use self::workload::{FLOWS, Flow, Job, Provider};
use crate::mock_client::MockClient;
use anyhow::Context as _;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weir_client::provider::Response;
use weir_client::{Call, Client, Error, Mode, Options, Outcome};
use weir_policy::FileTarget;

/// The released name of this module in log filters.
const LOG: &str = "weir::dev::traffic";

const POLICIES: &str = include_str!("policies.toml");
/// The target whose workers are in every region.
const EVERYWHERE: &str = "demo/embeddings";
/// How long a call waits before its caller gives up. This also bounds the calls in flight, whatever the policy is changed to.
const PATIENCE: Duration = Duration::from_secs(20);
/// The wait that a pretended 429 asks for.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Longer than the mock provider takes with any sensible settings.
const MOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// The workers, ready to call.
pub struct Fleet {
    /// The first is where the leaders are, and the others in one further region each.
    clients: Vec<Client>,
    mock: MockClient,
}

impl Fleet {
    /// Creates the targets, unless an earlier run has left them.
    ///
    /// # Errors
    /// The cluster refuses them: its data is of an earlier release, or has access control turned on.
    pub async fn prepare(
        seeds: &[String],
        regions: impl IntoIterator<Item = &str>,
        mock: SocketAddr,
    ) -> anyhow::Result<Fleet> {
        // Without a quorum the fleet stops, so that the console shows the outage.
        let options = || Options::new(seeds).mode(Mode::Closed);
        let home = Client::new(options())?;
        let targets = weir_policy::parse(POLICIES).map_err(anyhow::Error::msg)?;
        let created = targets.into_iter().map(|it| create(&home, it));
        let created = Result::<Vec<_>, _>::from_iter(join_all(created).await);
        created.context("--traffic cannot create its targets; try it without --data")?;
        // A user who tries things out may have changed that target in an earlier run.
        if let Err(error) = customers::prepare(&home).await {
            tracing::warn!(target: LOG, %error, "the payments of the sample traffic have failed");
        }
        let mut clients = vec![home];
        for region in regions {
            clients.push(Client::new(options().region(region))?);
        }
        let mock = MockClient::new(mock, MOCK_TIMEOUT);
        Ok(Fleet { clients, mock })
    }

    /// Calls until the future is dropped.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        let flows = FLOWS.iter().zip(0..);
        let feeds = join_all(flows.map(|(flow, seed)| self.feed(flow, seed)));
        feeds.map(drop).boxed()
    }

    async fn feed(&self, flow: &'static Flow, seed: u64) {
        let (mut random, began) = (StdRng::seed_from_u64(seed), Instant::now());
        let (mut calls, mut has_warned) = (JoinSet::new(), false);
        let regions = if flow.target == EVERYWHERE {
            self.clients.len()
        } else {
            1
        };
        for (client, number) in self.clients.iter().take(regions).cycle().zip(0..) {
            let job = flow.job(&mut random);
            calls.spawn(call(client.clone(), self.mock.clone(), flow, job, number));
            sleep(flow.pause(began.elapsed(), &mut random)).await;
            while let Some(ended) = calls.try_join_next() {
                // A user who tries things out may remove a target or a priority. Once is enough to say so.
                if let Ok(Err(error)) = ended
                    && !std::mem::replace(&mut has_warned, true)
                {
                    let target = flow.target;
                    tracing::warn!(target: LOG, target, %error, "a call of the sample traffic has failed");
                }
            }
        }
    }
}

/// Creates a target, unless an earlier run has left it in the data directory, perhaps with another policy.
///
/// # Errors
/// The cluster refuses the policy, or does not answer.
pub async fn create(client: &Client, target: FileTarget) -> Result<(), Error> {
    match client
        .put_target(&target.name, target.policy, Some(0))
        .await
    {
        Ok(_) | Err(Error::Conflict { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Makes one call, from its first ask to its release. To be rejected or to wait too long is part of the picture, and no error.
async fn call(
    client: Client,
    mock: MockClient,
    flow: &Flow,
    job: Job,
    number: u64,
) -> Result<(), Error> {
    let mut call = Call::new(flow.target, job.tenant, flow.priority);
    for &dimension in flow.dimensions {
        let [least, most] = [0, Job::OUTPUT_TOKENS_MAX].map(|it| job.units(dimension, it));
        call = call.cost(dimension, least);
        if most > least {
            call = call.cost_max(dimension, most);
        }
    }
    if let Some(model) = job.model {
        call = call.label("model", model);
    }
    if let Some(user) = job.user {
        call = call.label("user", user);
    }
    let guard = match timeout(PATIENCE, client.admit_wait(&call)).await {
        Ok(Err(Error::Rejected(_))) | Err(_) => return Ok(()),
        Ok(admitted) => admitted?,
    };
    match flow.provider {
        Provider::Mock => {
            let response = send(&mock, job).await;
            let used = [("", 0); 0];
            guard.settle_response(response, used).await.map(drop)
        }
        Provider::Throttling(_, every) if number.is_multiple_of(every) => {
            let throttled = Outcome::Throttled {
                retry_after: RETRY_AFTER,
                dimension: None,
            };
            guard.settle(throttled, [("", 0); 0]).await.map(drop)
        }
        Provider::Pretended(takes) | Provider::Throttling(takes, _) => {
            sleep(takes.mul_f64(job.slowness)).await;
            let used =
                |&dimension: &&'static str| (dimension, job.units(dimension, job.output_tokens));
            guard
                .settle(Outcome::Ok, flow.dimensions.iter().map(used))
                .await
                .map(drop)
        }
    }
}

async fn send(mock: &MockClient, job: Job) -> Response {
    // The mock provider counts four bytes as one token.
    let prompt = "abc ".repeat(usize::try_from(job.input_tokens).unwrap_or_default());
    let body = json!({
        "model": job.model,
        "messages": [{ "role": "user", "content": prompt }],
        "max_tokens": Job::OUTPUT_TOKENS_MAX,
    });
    let answer = mock.complete(&body).await;
    answer.map_or_else(|_| Response::missing(), |it| it.response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policies_draw_no_warning_and_know_every_flow() {
        let targets = weir_policy::parse(POLICIES).unwrap();
        for target in &targets {
            assert_eq!(target.mistakes(), [], "{}", target.name);
            assert_eq!(target.warnings(), [""; 0], "{}", target.name);
        }
        for flow in FLOWS {
            assert!(targets.iter().any(|it| it.name == flow.target), "{flow:?}");
        }
    }
}

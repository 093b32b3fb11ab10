//! The scene in which an upstream dies and comes back.
//!
//! Calls arrive at a steady rate that either of two upstreams could serve alone. Each lists both, goes where its grant says, and
//! after a failure asks again for the other, as a gateway does. The scene has a node of its own and plays during the run without
//! a cluster, so the demo takes no longer for it.

use super::cluster::Cluster;
use super::fleet::DemoCall;
use super::fleet::chat::{Chat, Reply};
use super::limits::DRAIN_MAX;
use super::plan::Plan;
use super::policy::routed;
use super::provider::{Provider, ProviderConfig};
use super::report::right;
use anyhow::Context as _;
use comfy_table::{Table, presets};
use futures::future::join_all;
use serde::Serialize;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use weir_client::Client;

const TARGET: &str = "mock/routed";
/// The second is the one that dies.
const UPSTREAMS: [&str; 2] = ["first", "second"];
/// A third of what one upstream allows, so that no call waits and the scene takes little of the machine.
const CALLS_PER_S: u64 = 20;

/// What the two providers have counted, and what the callers have seen.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Dying {
    /// Seconds from the start until the upstream died, and until it was back.
    at_s: u64,
    back_at_s: u64,
    /// The calls that each upstream served before that time, in it and after it.
    pub(crate) served: [[u64; 3]; 2],
    /// The calls of the whole scene, and those of them that no upstream served.
    pub(crate) calls: usize,
    pub(crate) failed: usize,
    /// The tries that the dead upstream got.
    pub(crate) sent_in_vain: u64,
    /// Seconds from its return until it had served a call; null if the run ended first.
    used_again_after_s: Option<u64>,
}

/// Plays the scene.
pub(crate) async fn run(plan: &Plan) -> anyhow::Result<Dying> {
    let config = provider(plan);
    let policy = routed(&plan.workload, &config, &UPSTREAMS);
    let cluster = Cluster::with_policies(1, [(TARGET, policy)]).await?;
    let start = || Provider::start(config.clone()).context("cannot start the mock provider");
    let (first, second) = (start()?, start()?);
    let caller = Caller {
        plan,
        client: cluster.client()?,
        chats: [Chat::new(first.address()), Chat::new(second.address())],
    };
    let (epoch, dead) = (second.epoch(), plan.seconds / 3..plan.seconds * 2 / 3);
    let death = async {
        for (second_of_run, is_dead) in [(dead.start, true), (dead.end, false)] {
            sleep_until(epoch + Duration::from_secs(second_of_run)).await;
            second.set_dead(is_dead);
        }
    };
    let calls = (0..plan.seconds * CALLS_PER_S)
        .map(|number| caller.call_at(epoch + Duration::from_millis(number * 1_000 / CALLS_PER_S)));
    let ((), outcomes) = tokio::join!(death, join_all(calls));
    drop(caller);
    cluster.shutdown().await;

    let counts = [first.counts(), second.counts()];
    let served = |upstream: usize, seconds: Range<u64>| {
        let [from, to] =
            [seconds.start, seconds.end].map(|it| usize::try_from(it).unwrap_or(usize::MAX));
        (counts.get(upstream)).map_or(0, |it| it.total(|_| true, from..to).accepted)
    };
    let phases = [0..dead.start, dead.clone(), dead.end..u64::MAX];
    let mut after = dead.end..plan.seconds;
    Ok(Dying {
        at_s: dead.start,
        back_at_s: dead.end,
        served: [0, 1].map(|upstream| phases.clone().map(|it| served(upstream, it))),
        calls: outcomes.len(),
        failed: outcomes.iter().filter(|is_served| !**is_served).count(),
        sent_in_vain: second.calls_while_dead(),
        used_again_after_s: (after.find(|it| served(1, *it..it + 1) > 0))
            .map(|it| it + 1 - dead.end),
    })
}

/// A provider for three times the scene's calls. It states its limit as one that halves it does, but never gets to that.
fn provider(plan: &Plan) -> ProviderConfig {
    let window_s = plan.provider.window_s();
    let cap_requests = 3 * CALLS_PER_S * window_s;
    let (_, prompt_tokens) = plan.workload.prompt_tokens;
    ProviderConfig {
        cap_requests,
        cap_tokens: cap_requests * (prompt_tokens + plan.workload.max_tokens),
        window: Duration::from_secs(window_s),
        halves_after: Some(Duration::MAX),
        ..plan.provider.clone()
    }
}

struct Caller<'a> {
    plan: &'a Plan,
    client: Client,
    /// In the order of [`UPSTREAMS`].
    chats: [Chat; 2],
}

impl Caller<'_> {
    /// Makes one call at this time. True if an upstream has served it.
    async fn call_at(&self, time: Instant) -> bool {
        sleep_until(time).await;
        // Boxed, because all calls of the scene exist from its start.
        Box::pin(self.call()).await.is_some()
    }

    async fn call(&self) -> Option<()> {
        let workload = &self.plan.workload;
        let (class, (prompt_tokens, _)) = (workload.classes.first()?, workload.prompt_tokens);
        let [tenant, _] = class.tenants;
        let request = DemoCall {
            tenant,
            priority: class.name,
            id: String::new(),
            prompt_tokens,
            max_tokens: workload.max_tokens,
            memory: (),
        };
        let mut ask = weir_client::Call::new(TARGET, tenant, class.name)
            .label("model", "mock")
            .cost("requests", 1)
            .upstreams(UPSTREAMS)
            .deadline(DRAIN_MAX);
        for _try in UPSTREAMS {
            let guard = self.client.admit_wait(&ask).await.ok()?;
            let granted = UPSTREAMS
                .iter()
                .position(|it| Some(*it) == guard.upstream())?;
            let (reply, response) = self.chats.get(granted)?.exchange(&request).await;
            // The response is all that the cluster needs to find the upstream dead.
            let _receipt = guard.settle_response(response, [("", 0); 0]).await;
            if matches!(reply, Reply::Served { .. }) {
                return Some(());
            }
            ask = ask.avoid(UPSTREAMS.get(granted).copied());
        }
        None
    }
}

impl Dying {
    /// The calls that each upstream has served.
    pub(crate) fn table(&self) -> String {
        let mut table = Table::new();
        table.load_preset(presets::ASCII_MARKDOWN);
        table.set_header([
            "an upstream dies: calls served",
            "before",
            "while dead",
            "after",
        ]);
        for (name, served) in UPSTREAMS.iter().zip(self.served) {
            let [before, during, after] = served.map(|it| it.to_string());
            table.add_row([format!("by the {name}"), before, during, after]);
        }
        right(table).to_string()
    }

    /// Says what the table shows.
    pub(crate) fn words(&self) -> String {
        let back = match self.used_again_after_s {
            Some(seconds) => format!("It was in use again within {seconds} s of its return."),
            None => "The run ended before it was in use again.".to_owned(),
        };
        format!(
            "The cluster routed {} further calls among two upstreams. From second {} to second {}, one of them answered every call \
             with 502. It got {} calls in that time, each of which was then tried again. Calls that failed: {}. {back}",
            self.calls, self.at_s, self.back_at_s, self.sent_in_vain, self.failed,
        )
    }
}

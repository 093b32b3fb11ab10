//! The caller that uses the client library in the open mode. In an outage it draws upstreams itself, and reports its calls later.

use super::caller::{ASKS_FOR_MS, new_call};
use super::operator::PRIORITIES;
use super::upstreams::{Reply, TOKENS_MIN, UpstreamCall, Upstreams};
use super::{CALL, LAST_CALL, MODEL, Router, TARGET, UPSTREAMS};
use crate::workload::record::{micros, now_us};
use std::time::Duration;
use weir_client::provider::Response;
use weir_client::{Client, Error, Outcome};

/// Makes calls until it is time to read the ledger, and delivers what is left to release or report.
pub(super) async fn run(router: &Router, upstreams: &Upstreams, client: Client) {
    let mut serial = 0_u64;
    while now_us() < micros(LAST_CALL) {
        serial += 1;
        let call = new_call(router, format!("library-{serial}"));
        if !make(router, upstreams, &client, &call).await {
            router.record().given_up += 1;
            router.record().unheard_tokens_max += call.tokens_max;
        }
        router.pause_ms(100..1_000).await;
    }
    let _stats = client.shutdown().await;
}

/// True if the call has reached an upstream. The library repeats a release that fails, and the judge finds any that it loses.
async fn make(
    router: &Router,
    upstreams: &Upstreams,
    client: &Client,
    call: &UpstreamCall,
) -> bool {
    let [_, (priority, _)] = PRIORITIES;
    let first = weir_client::Call::new(TARGET, "tenant-library", priority)
        .id(call.id.as_str())
        .cost("requests", 1)
        .cost("tokens", TOKENS_MIN)
        .cost_max("tokens", call.tokens_max)
        .label("model", MODEL)
        .label(CALL, call.id.as_str())
        .upstreams(UPSTREAMS);
    let (mut next, until_us) = (Some(first), now_us() + ASKS_FOR_MS * 1_000);
    while let Some(ask) = next.filter(|_| now_us() < until_us) {
        let ask = ask.deadline(Duration::from_micros(until_us.saturating_sub(now_us())));
        let guard = match client.admit_wait(&ask).await {
            Ok(guard) => guard,
            Err(error @ Error::Invalid { .. }) => {
                let text = format!("the call {} failed with {error}", call.id);
                router.record().wrong_answers.push(text);
                return false;
            }
            Err(_) => return false,
        };
        let Some(upstream) = UPSTREAMS
            .into_iter()
            .find(|it| guard.upstream() == Some(*it))
        else {
            let text = format!("the call {} got {guard:?}", call.id);
            router.record().wrong_answers.push(text);
            return false;
        };
        let is_ungated = guard.is_ungated();
        router.record().unheard_tokens_max += u64::from(is_ungated) * call.tokens_max;
        match upstreams.receive(router, upstream, call, is_ungated).await {
            Reply::Unreachable => {
                next = guard.failover(&ask);
                let _settled = guard.connection_failed().await;
            }
            Reply::Silence => {
                let used = [("requests", 1_u64)];
                let _settled = guard.settle_response(Response::missing(), used).await;
                return true;
            }
            Reply::Served(tokens) => {
                let used = [("requests", 1_u64), ("tokens", tokens)];
                let _settled = guard.settle(Outcome::Ok, used).await;
                return true;
            }
        }
    }
    false
}

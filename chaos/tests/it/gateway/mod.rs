//! If any upstream of a route would serve a call in time, one does, and its caller sees that upstream's answer.
//!
//! Each seed draws a cluster, two gateways, and upstreams of which one is sound and the others have faults. The judge compares what
//! a caller gets with what the same request would get straight from an upstream. `GATEWAY_SEEDS=100..600` tries other seeds.

mod invoice;
mod tenants;
mod upgrade;
mod upstream;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use turmoil::net::{TcpListener, TcpStream};
use upgrade::Upgrade;
use upstream::{Act, FAULTS, PORT, Sends, Upstream};
use weir_chaos::sim::{Cluster, ClusterOptions};
use weir_client::{Client, Options};
use weir_gateway::{Config, Gateway, Network, Stream};

const SECOND: Duration = Duration::from_secs(1);
const CALLERS: u64 = 6;
const TURNS: u64 = 6;
/// Each faulty upstream may take its `first_output_timeout` of 2 s, a conversation's own 10 s more, and an election 3 s.
const ANSWERED_WITHIN: Duration = Duration::from_secs(25);
/// Seeds that have found a fault.
const HARD_SEEDS: [u64; 4] = [51_175, 51_327, 52_108, 61_110];

#[derive(Clone, Debug)]
struct Case {
    seed: u64,
    upstreams: Vec<Upstream>,
    kills_leader_after: Option<Duration>,
}

impl Case {
    fn draw(seed: u64) -> Case {
        let rng = &mut StdRng::seed_from_u64(seed);
        let count = rng.random_range(2..=6);
        let sound = rng.random_range(0..count);
        let upstream = |at| Upstream {
            name: format!("upstream-{at}"),
            act: *if at == sound {
                &[Act::Serves, Act::ServesStrictly][..]
            } else {
                &FAULTS
            }
            .choose(rng)
            .unwrap(),
            percent: *[30, 100, 100].choose(rng).unwrap(),
            is_fallback: at > 0 && rng.random_bool(0.4),
            seed: rng.random(),
        };
        Case {
            seed,
            upstreams: (0..count).map(upstream).collect(),
            kills_leader_after: rng
                .random_bool(0.3)
                .then(|| SECOND * rng.random_range(0..5)),
        }
    }

    /// True if the cluster is upgraded while the callers call. A dead node would hold the level back.
    fn upgrades(&self) -> bool {
        self.seed % 3 == 1 && self.kills_leader_after.is_none()
    }

    fn policy(&self) -> String {
        let upstream = |it: &Upstream| {
            let spill = if it.is_fallback {
                "spill_after = '1h'"
            } else {
                ""
            };
            format!(
                "[[target.upstream]]\nname = '{}'\nprofile = 'openai'\n{spill}\n",
                it.name
            )
        };
        "[[target]]\nname = 'llm'\nprovider = 'any'\n".to_owned()
            + &String::from_iter(self.upstreams.iter().map(upstream))
    }

    fn config(&self) -> Config {
        let names = Vec::from_iter(self.upstreams.iter().map(|it| &it.name));
        let mut text = format!(
            "access_log = false\n[[route]]\napi = 'openai'\ntarget = 'llm'\nupstreams = {names:?}\n"
        );
        for Upstream { name, act, .. } in &self.upstreams {
            // A call that two twins refuse is sent to no third, so a smaller model has a name of its own.
            let own = if *act == Act::TooSmall {
                "m-small"
            } else {
                "m"
            };
            text += &format!(
                "[[upstream]]\nname = '{name}'\nurl = 'http://{name}/v1'\nmodels.m = '{own}'\nfirst_output_timeout = '2s'\nproxy = ''\n"
            );
        }
        Config::parse(&text, Path::new("gateway.toml"), false).unwrap()
    }

    /// One conversation. Some send signed reasoning back, and so prefer an upstream.
    async fn converse(self, caller: u64) -> turmoil::Result {
        let rng = &mut StdRng::seed_from_u64(self.seed * CALLERS + caller);
        let thought =
            json!({"role": "assistant", "content": [{"type": "thinking", "signature": "c2ln"}]});
        for turn in 0..TURNS {
            sleep(SECOND.mul_f64(rng.random_range(0.1..1.5))).await;
            let (call, mut messages) = (
                caller * TURNS + turn,
                vec![json!({"role": "user", "content": format!("I am {caller}")})],
            );
            messages.extend((turn > 0 && caller.is_multiple_of(2)).then(|| thought.clone()));
            let request = json!({"model": "m", "seed": call, "stream": rng.random_bool(0.5), "messages": messages});
            let (began, gateway) = (
                Instant::now(),
                format!("gateway-{}", rng.random_range(0..2)),
            );
            let got = timeout(
                ANSWERED_WITHIN,
                post_as(&gateway, &format!("t{}", caller % 3), &request),
            )
            .await;
            let serves =
                |it: &&Upstream| matches!(it.act_for(call), Act::Serves | Act::ServesStrictly);
            let straight = Vec::from_iter(
                self.upstreams
                    .iter()
                    .filter(serves)
                    .map(|it| (200, it.answer(&request))),
            );
            if !matches!(&got, Ok(Ok(answer)) if straight.contains(answer)) {
                return Err(format!("after {:?}, {request} gets {got:?}", began.elapsed()).into());
            }
        }
        Ok(())
    }
}

async fn post_as(gateway: &str, tenant: &str, body: &Value) -> turmoil::Result<(u16, String)> {
    let stream = TokioIo::new(TcpStream::connect((gateway, PORT)).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    // A caller that gives up closes its connection.
    let _connection = AbortOnDropHandle::new(tokio::task::spawn_local(connection));
    let request = hyper::Request::post("/chat/completions").header("x-weir-tenant", tenant);
    let response = sender
        .send_request(request.body(Full::new(Bytes::from(body.to_string())))?)
        .await?;
    let (status, body) = (
        response.status().as_u16(),
        response.into_body().collect().await?,
    );
    Ok((status, String::from_utf8(body.to_bytes().into())?))
}

async fn host_gateway(config: Config, options: Options) -> turmoil::Result {
    let boxed = |stream: TcpStream| -> Box<dyn Stream> { Box::new(stream) };
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
    let accept = move |listener: TcpListener| async move {
        Some((listener.accept().await.map(|it| boxed(it.0)), listener))
    };
    let dial = move |uri: hyper::Uri| {
        async move {
            TcpStream::connect((uri.host().unwrap(), PORT))
                .await
                .map(boxed)
        }
        .boxed()
    };
    let network = Network {
        callers: futures::stream::unfold(listener, accept).boxed(),
        dial: Arc::new(dial),
        client: Client::new(options)?,
    };
    let _gateway = Gateway::hosted(config, network);
    std::future::pending().await
}

fn simulation(seed: u64, tick: Duration) -> turmoil::Sim<'static> {
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(seed)
        .simulation_duration(600 * SECOND)
        .tcp_capacity(65_536);
    builder
        .tick_duration(tick)
        .min_message_latency(tick)
        .max_message_latency(tick)
        .build()
}

fn play(case: &Case) -> turmoil::Result {
    let mut sim = simulation(case.seed, Duration::from_millis(2));
    let cluster = Cluster::with_options(
        &mut sim,
        ClusterOptions {
            shards: 1,
            seed: case.seed,
            ..ClusterOptions::default()
        },
    );
    if case.upgrades() {
        upgrade::found_at_level_5(&cluster);
    }
    let (options, sends, policy) = (
        cluster.client_options(),
        Sends::default(),
        weir_policy::parse(&case.policy()).unwrap().remove(0).policy,
    );
    for upstream in case.upstreams.clone() {
        let sends = sends.clone();
        sim.host(upstream.name.clone(), move || {
            upstream.clone().serve(sends.clone())
        });
    }
    for number in 0..2 {
        let (config, options) = (case.config(), cluster.client_options());
        sim.host(format!("gateway-{number}"), move || {
            host_gateway(config.clone(), options.clone())
        });
    }
    sim.client("operator", async move {
        Client::new(options)?
            .put_target("llm", policy, None)
            .await?;
        // The gateways find the cluster within their next look.
        sleep(2 * SECOND).await;
        Ok(())
    });
    let (mut kill_at, mut upgrade) = (None, None);
    for has_callers in [false, true] {
        if has_callers {
            (0..CALLERS)
                .for_each(|it| sim.client(format!("caller-{it}"), case.clone().converse(it)));
            kill_at = case.kills_leader_after.map(|it| sim.elapsed() + it);
            upgrade = case.upgrades().then(|| Upgrade::begin(&mut sim, &cluster));
        }
        while !sim.step()? {
            weir_clock::set(sim.elapsed());
            if let Some(upgrade) = &mut upgrade {
                upgrade.go_on(&mut sim, &cluster);
            }
            if kill_at.take_if(|it| *it <= sim.elapsed()).is_some() {
                cluster.kill(&mut sim, cluster.leader_of("llm").unwrap());
            }
        }
    }
    let most = sends
        .borrow()
        .iter()
        .max_by_key(|it| it.1)
        .map(|(call, sends)| (call.clone(), *sends));
    match most {
        Some((call, sends @ 4..)) => Err(format!("{call:?} was sent {sends} times").into()),
        Some(_) | None => Ok(()),
    }
}

#[test]
fn a_call_that_any_upstream_would_serve_gets_the_answer_of_one() {
    let breach = |case: Case| {
        weir_clock::set(Duration::ZERO);
        let played = play(&case);
        weir_clock::unset();
        Some(format!("{}: {case:?}", played.err()?))
    };
    let breaches = Vec::from_iter(
        crate::seeds("GATEWAY_SEEDS", 0..24)
            .chain(HARD_SEEDS)
            .map(Case::draw)
            .filter_map(breach),
    );
    assert!(breaches.is_empty(), "{}", breaches.join("\n"));
}

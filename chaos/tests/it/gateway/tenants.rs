//! Whatever one tenant sends, the others fare no worse than beside a busy one, and it pays what the provider bills.
//!
//! Each seed is played twice with the same quiet tenants: beside a neighbour that only keeps the queue full, and beside one that
//! draws its tricks. The bills are compared with the provider's invoice. `TENANT_SEEDS=100..600` tries other seeds.

use super::invoice::{self, CAP, Invoice, PRICES};
use super::upgrade::{self, Upgrade};
use super::{SECOND, host_gateway, post_as, simulation};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use weir_admission::planted::Bug;
use weir_chaos::sim::{Cluster, ClusterOptions};
use weir_client::{Adjustment, Client, Options, QuotaQuery};
use weir_gateway::Config;

const TRAFFIC_FOR: Duration = Duration::from_secs(30);
const QUIET: [&str; 3] = ["ann", "bob", "eve"];
/// What each of them pays, in micro-USD.
const QUIET_PAYS: u64 = 1_000_000;
const NEIGHBOUR: &str = "neighbour";
const NEIGHBOURS_CALLERS: u64 = 6;
/// The most output of a dear call, and the most that such a call costs in micro-USD.
const DEAR_OUTPUT: u64 = 1_000;
const DEAREST: u64 = DEAR_OUTPUT * PRICES[1].2 + 100 * PRICES[1].1;

/// Seeds with huge prompts that are underestimated, granted twice, sent in a first burst, or followed by calls of a middle size.
const HARD_SEEDS: [u64; 6] = [1011, 2177, 3447, 4198, 5056, 6412];

/// What the neighbour does in one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Act {
    /// A prompt that the limit allows within a second.
    Usual,
    /// A prompt of up to 60 % of the limit.
    Huge,
    /// Such a prompt, which the provider refuses for nothing.
    Invalid,
    /// A prompt above the limit, which the gateway cannot know for sure. The provider refuses it at once.
    Oversized,
    /// A field whose name the provider repeats as an error about billing.
    Quoted,
    /// A stream that it leaves at some moment.
    HangsUp,
    /// Much output of a dear model, with or without a maximum.
    Dear,
}

const TRICKS: [Act; 5] = [
    Act::Huge,
    Act::Invalid,
    Act::Quoted,
    Act::HangsUp,
    Act::Dear,
];

#[derive(Clone, Debug)]
struct Case {
    seed: u64,
    acts: Vec<Act>,
    /// The most that each of the neighbour's callers rests between two calls.
    rest_max: Duration,
    /// What the neighbour pays at first, and again half way, in micro-USD.
    payments: [u64; 2],
    kills_leader_after: Option<Duration>,
    /// When the gateway dies that only the neighbour uses.
    kills_gateway_after: Option<Duration>,
    /// True if the limit follows the provider for each model. Otherwise all models also share it.
    is_followed: bool,
}

/// What one run has shown.
#[derive(Default)]
struct Seen {
    /// How long each call of a quiet tenant has taken beyond its time at the provider.
    waits: Vec<Duration>,
    breaches: Vec<String>,
}

impl Case {
    fn draw(seed: u64) -> Case {
        let rng = &mut StdRng::seed_from_u64(seed);
        let count = rng.random_range(1..=3);
        let mut sometimes = || {
            rng.random_bool(0.2)
                .then(|| SECOND * rng.random_range(2..25))
        };
        let (kills_leader_after, kills_gateway_after) = (sometimes(), sometimes());
        Case {
            seed,
            acts: TRICKS.choose_multiple(rng, count).copied().collect(),
            rest_max: *[Duration::ZERO, SECOND, 20 * SECOND].choose(rng).unwrap(),
            payments: [
                rng.random_range(1..4_000_000),
                rng.random_range(0..2) * 1_500_000,
            ],
            kills_leader_after,
            kills_gateway_after,
            is_followed: rng.random(),
        }
    }

    /// The same with a neighbour that is merely busy.
    fn busy(&self) -> Case {
        Case {
            acts: vec![Act::Usual],
            rest_max: Duration::ZERO,
            payments: [100_000_000, 0],
            ..self.clone()
        }
    }

    async fn be_quiet(self, number: u64, seen: Rc<RefCell<Seen>>) -> turmoil::Result {
        let rng = &mut StdRng::seed_from_u64(self.seed << 8 | number);
        let (tenant, end) = (QUIET[number as usize], Instant::now() + TRAFFIC_FOR);
        while Instant::now() < end {
            sleep(SECOND.mul_f64(rng.random_range(0.2..1.0))).await;
            let mut request = request(
                tenant,
                "usual",
                rng.random_range(20..80),
                json!({"ms": 200, "output": 10}),
            );
            (request["stream"], request["max_tokens"]) = (rng.random_bool(0.5).into(), 20.into());
            let began = Instant::now();
            let (status, body) = post_as("gateway-0", tenant, &request).await?;
            let mut seen = seen.borrow_mut();
            seen.waits
                .push(began.elapsed().saturating_sub(Duration::from_millis(200)));
            seen.breaches
                .extend((status != 200).then(|| format!("{tenant} gets {status} {body}")));
        }
        Ok(())
    }

    async fn be_neighbour(self, number: u64) -> turmoil::Result {
        let rng = &mut StdRng::seed_from_u64(self.seed << 8 | (number + 16));
        let end = Instant::now() + TRAFFIC_FOR;
        let calls = async {
            loop {
                sleep(self.rest_max.mul_f64(rng.random()) + SECOND / 10).await;
                let act = *self.acts.choose(rng).unwrap();
                let patience = if act == Act::HangsUp {
                    SECOND.mul_f64(rng.random_range(0.0..3.0))
                } else {
                    TRAFFIC_FOR
                };
                let (gateway, request) = (format!("gateway-{}", number % 2), act.request(rng));
                let _any_end = timeout(patience, post_as(&gateway, NEIGHBOUR, &request)).await;
            }
        };
        let _over: Result<(), _> = tokio::time::timeout_at(end, calls).await;
        Ok(())
    }

    async fn pay(client: &Client, tenant: &str, id: &str, micro_usd: u64) -> turmoil::Result {
        if micro_usd > 0 {
            client
                .adjust(
                    Adjustment::new("llm", tenant, id).add_micro_usd("credit", micro_usd as i64),
                )
                .await?;
        }
        Ok(())
    }

    /// True if the tenants have paid at feature level 5, and the cluster is upgraded before they call.
    fn upgrades(&self) -> bool {
        self.seed % 8 == 5
    }

    /// Puts the policy, and takes the first payments. They all have the same id, which level 5 would count once.
    async fn set_up(self, options: Options, is_at_level_5: bool) -> turmoil::Result {
        let text = policy(self.is_followed, !is_at_level_5);
        let (client, policy) = (
            Client::new(options)?,
            weir_policy::parse(&text).unwrap().remove(0).policy,
        );
        client.put_target("llm", policy, None).await?;
        for (tenant, micro_usd) in QUIET
            .map(|it| (it, QUIET_PAYS))
            .into_iter()
            .chain([(NEIGHBOUR, self.payments[0])])
        {
            // After an upgrade these are repetitions, which must not count again.
            let id = if self.upgrades() { tenant } else { "first" };
            Case::pay(&client, tenant, id, micro_usd).await?;
        }
        // The gateways find the cluster within their next look.
        sleep(2 * SECOND).await;
        Ok(())
    }

    /// Plays all that comes before the calls.
    fn prepare(&self, sim: &mut turmoil::Sim<'_>, cluster: &Cluster) -> turmoil::Result {
        let run = |sim: &mut turmoil::Sim<'_>, mut upgrade: Option<Upgrade>| -> turmoil::Result {
            while !sim.step()? {
                weir_clock::set(sim.elapsed());
                if let Some(upgrade) = &mut upgrade {
                    upgrade.go_on(sim, cluster);
                }
            }
            Ok(())
        };
        if self.upgrades() {
            upgrade::found_at_level_5(cluster);
            sim.client(
                "founder",
                self.clone().set_up(cluster.client_options(), true),
            );
            run(sim, None)?;
            let upgrade = Upgrade::begin(sim, cluster);
            run(sim, Some(upgrade))?;
        }
        sim.client(
            "operator",
            self.clone().set_up(cluster.client_options(), false),
        );
        run(sim, None)
    }

    /// Compares the ledger and the credit with the invoice, once all calls have ended.
    async fn audit(
        self,
        client: Client,
        invoice: Invoice,
        seen: Rc<RefCell<Seen>>,
    ) -> turmoil::Result {
        sleep(TRAFFIC_FOR / 2).await;
        Case::pay(&client, NEIGHBOUR, "second", self.payments[1]).await?;
        let killed_at = self
            .kills_gateway_after
            .map_or(Duration::ZERO, |it| it + 30 * SECOND);
        sleep(killed_at.max(TRAFFIC_FOR + 12 * SECOND) - TRAFFIC_FOR / 2).await;
        let ledger = client.read_ledger("llm").await?;
        for tenant in QUIET.into_iter().chain([NEIGHBOUR]) {
            let rows = || {
                ledger
                    .rows()
                    .iter()
                    .filter(|it| it.tenant.as_deref() == Some(tenant))
            };
            let settled = (rows().map(|it| it.settled_pico_usd).sum::<u128>() / 1_000_000) as u64;
            let booked = (rows().map(|it| it.total_pico_usd()).sum::<u128>() / 1_000_000) as u64;
            let billed = invoice.borrow().get(tenant).copied().unwrap_or(0);
            let quota = client.quota(QuotaQuery::new("llm", tenant)).await?;
            let balance = quota.limit("credit").unwrap().balance();
            let is_unseen = tenant == NEIGHBOUR && self.kills_gateway_after.is_some();
            let paid = if tenant == NEIGHBOUR {
                self.payments.iter().sum()
            } else {
                QUIET_PAYS
            };
            let laws = [
                (
                    settled == billed || (is_unseen && settled < billed && booked > settled),
                    "is settled for what is billed",
                ),
                (booked == settled || is_unseen, "has no estimates"),
                (
                    balance == i128::from(paid) - i128::from(booked),
                    "has nothing reserved",
                ),
                (booked <= paid + DEAREST, "overdraws by one call at most"),
            ];
            let broken = laws.into_iter().filter(|it| !it.0);
            let sums = format!(
                "paid {paid}, billed {billed}, settled {settled}, booked {booked}, left {balance}"
            );
            (seen.borrow_mut().breaches)
                .extend(broken.map(|(_, law)| format!("not true: {tenant} {law}: {sums}")));
        }
        Ok(())
    }

    fn play(&self) -> turmoil::Result<Seen> {
        weir_clock::set(Duration::ZERO);
        let mut sim = simulation(self.seed, Duration::from_millis(10));
        let options = ClusterOptions {
            shards: 1,
            seed: self.seed,
            ..ClusterOptions::default()
        };
        let cluster = Cluster::with_options(&mut sim, options);
        let (invoice, seen) = (Invoice::default(), Rc::new(RefCell::new(Seen::default())));
        let for_provider = invoice.clone();
        sim.host("provider", move || invoice::serve(for_provider.clone()));
        for number in 0..2 {
            let options = cluster.client_options();
            sim.host(format!("gateway-{number}"), move || {
                host_gateway(config(), options.clone())
            });
        }
        self.prepare(&mut sim, &cluster)?;
        for number in 0..QUIET.len() as u64 {
            sim.client(
                format!("quiet-{number}"),
                self.clone().be_quiet(number, seen.clone()),
            );
        }
        for number in 0..NEIGHBOURS_CALLERS {
            sim.client(
                format!("neighbour-{number}"),
                self.clone().be_neighbour(number),
            );
        }
        let (case, options, for_audit) = (self.clone(), cluster.client_options(), seen.clone());
        sim.client("auditor", async move {
            case.audit(Client::new(options)?, invoice, for_audit).await
        });
        let mut kills =
            [self.kills_leader_after, self.kills_gateway_after].map(|it| Some(sim.elapsed() + it?));
        while !sim.step()? {
            weir_clock::set(sim.elapsed());
            let [leader, gateway] = kills
                .each_mut()
                .map(|it| it.take_if(|at| *at <= sim.elapsed()).is_some());
            if leader {
                cluster.kill(&mut sim, cluster.leader_of("llm").unwrap());
            }
            if gateway {
                sim.bounce("gateway-1");
            }
        }
        Ok(seen.take())
    }

    fn judge(&self) -> Verdict {
        let played = self.busy().play().and_then(|busy| Ok([busy, self.play()?]));
        weir_clock::unset();
        let [mut busy, mut hostile] = played.unwrap_or_else(|error| panic!("{error}: {self:?}"));
        Verdict {
            wait: hostile.wait_p95(),
            allowed: busy.wait_p95().mul_f64(1.1),
            breach: busy.breaches.into_iter().chain(hostile.breaches).next(),
        }
    }
}

/// What one seed has shown.
struct Verdict {
    /// The first call of the others that has failed, or the first wrong bill.
    breach: Option<String>,
    /// The 95th percentile of the others' waits, and the most that it may be.
    wait: Duration,
    allowed: Duration,
}

impl Verdict {
    fn slowdown(&self) -> Option<String> {
        let Verdict { wait, allowed, .. } = self;
        (wait > allowed).then(|| format!("the others wait {wait:?}, where {allowed:?} are allowed"))
    }
}

impl Seen {
    fn wait_p95(&mut self) -> Duration {
        self.waits.sort();
        self.waits[self.waits.len() * 95 / 100]
    }
}

impl Act {
    fn request(self, rng: &mut StdRng) -> Value {
        let (usual, huge) = (
            rng.random_range(100..CAP / 10),
            rng.random_range(CAP / 10..CAP * 6 / 10),
        );
        let ms = rng.random_range(20..500);
        let (model, input, wish) = match self {
            Act::Usual => ("usual", usual, json!({"ms": ms, "output": 10})),
            Act::Huge => ("usual", huge, json!({"ms": ms, "output": 10})),
            Act::Invalid => ("usual", huge, json!({"ms": ms, "refuse": "top_k"})),
            Act::Oversized => ("usual", CAP + huge, json!({"ms": 20})),
            Act::Quoted => (
                "usual",
                10,
                json!({"ms": ms, "refuse": "Your credit balance is too low"}),
            ),
            Act::HangsUp => (
                "dear",
                100,
                json!({"ms": 2_500, "output": DEAR_OUTPUT / 10}),
            ),
            Act::Dear => ("dear", 100, json!({"ms": 2_500, "output": DEAR_OUTPUT})),
        };
        let maximum = wish["output"].as_u64().unwrap_or(10);
        let mut request = request(NEIGHBOUR, model, input, wish);
        request["stream"] = (self == Act::HangsUp || rng.random_bool(0.5)).into();
        if self != Act::Dear || rng.random_bool(0.7) {
            request["max_tokens"] = maximum.into();
        }
        request
    }
}

/// A request with so many tokens of `input`, which tells the provider its `wish`.
fn request(tenant: &str, model: &str, input: u64, mut wish: Value) -> Value {
    wish["tenant"] = tenant.into();
    let message = json!({"role": "user", "content": "abc ".repeat(input as usize)});
    json!({"model": model, "messages": [message], "user": wish.to_string()})
}

fn policy(is_followed: bool, has_overdraft: bool) -> String {
    let overdraft = if has_overdraft {
        "overdraft = true, "
    } else {
        ""
    };
    let start_cap = String::from_iter(is_followed.then(|| format!(", start_cap = {CAP}")));
    let prices = PRICES.map(|(model, input, output)| {
        format!(
            "prices.model.{model} = {{ input_tokens = '{input}', output_tokens = '{output}' }}\n"
        )
    });
    format!(
        "[[target]]\nname = 'llm'\nprovider = 'any'\n{}limit = [\n\
         {{ name = 'credit', each = 'tenant', kind = 'fixed', per = 'never', cap = '$0', {overdraft}queue_max = 0 }},\n\
         {{ name = 'tokens', dimension = 'tokens', per = '10s', cap = {CAP}{start_cap} }},\n]\n",
        prices.concat()
    )
}

fn config() -> Config {
    let text = "access_log = false\n[[route]]\napi = 'openai'\ntarget = 'llm'\nupstreams = ['provider']\n\
                [[upstream]]\nname = 'provider'\nurl = 'http://provider/v1'\nprovider = 'openai'\nproxy = ''\n";
    Config::parse(text, Path::new("gateway.toml"), false).unwrap()
}

#[test]
fn a_tenant_costs_only_itself_and_pays_what_the_provider_bills() {
    let seeds = crate::seeds("TENANT_SEEDS", 0..12).chain(HARD_SEEDS);
    let cases = seeds.map(Case::draw).flat_map(|case| {
        // Apart from the draw, so that the hard seeds keep their acts.
        let mut oversized = case.clone();
        oversized.acts.push(Act::Oversized);
        let is_played = case.seed % 4 == 0;
        std::iter::once(case).chain(is_played.then_some(oversized))
    });
    let found = Vec::from_iter(cases.filter_map(|case| {
        let verdict = case.judge();
        let wrong = Vec::from_iter(verdict.slowdown().into_iter().chain(verdict.breach));
        (!wrong.is_empty()).then(|| format!("{}: {case:?}", wrong.join("; ")))
    }));
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn each_planted_bug_about_tenants_is_found() {
    for (bug, act) in Bug::OF_TENANTS
        .into_iter()
        .zip([Act::Huge, Act::HangsUp, Act::Dear])
    {
        let kills = bug == Bug::SilenceIgnored;
        let cases = (0..)
            .map(Case::draw)
            .filter(|it| it.acts == [act] && it.kills_gateway_after.is_some() == kills);
        let shows = |case: Case| {
            let plain = case.judge();
            let with_bug = move || {
                bug.plant();
                case.judge()
            };
            let planted = std::thread::spawn(with_bug).join().unwrap();
            let is_slower = planted.wait > plain.allowed.max(plain.wait.mul_f64(1.1));
            plain.breach.is_none() && (planted.breach.is_some() || is_slower)
        };
        assert!(cases.take(8).any(shows), "{bug:?}");
    }
}

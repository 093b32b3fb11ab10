//! Priced calls over HTTP, and what the ledger, the budgets, the tenants' terms and the spend must show for them.
//!
//! The expected figures are computed here from what the callers sent. None is taken from an earlier answer of the cluster.

use super::{Rig, until};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admission::Rules;
use weir_client::{Client, QuotaQuery, TenantUpdate};

const TARGET: &str = "llm/chat";
/// The budget never binds, and slides so that no reset falls into a test. Its period is long enough for a restore to trust its use.
const POLICY: &str = r#"
[[target]]
name = "llm/chat"
estimate = "reserve"
tiers = { gold = [], silver = [] }
prices.model.large = { input = "1.25", output = "10" }
prices.model.small = { input = "0.075", output = "0.30" }
priority = [{ name = "normal", weight = 1 }]

[[target.limit]]
name = "budget"
each = "tenant"
kind = "sliding"
per = "1d"
cap = "$1000"
caps = { "tier:gold" = "$3000", "tier:silver" = "$2000" }
"#;
/// The models of [`POLICY`], with the prices of one unit of input and of output in picodollars.
const MODELS: [(&str, u64, u64); 2] =
    [("large", 1_250_000, 10_000_000), ("small", 75_000, 300_000)];
/// The tiers of [`POLICY`], with their caps in microdollars.
const TIERS: [(&str, u64); 2] = [("gold", 3_000_000_000), ("silver", 2_000_000_000)];
const TENANTS: [&str; 3] = ["acme", "globex", "umbra"];
const PICO_PER_MICRO: u64 = 1_000_000;
/// The upper bound of each call's output.
const OUTPUT_MAX: u64 = 1_000;
/// The pause between two calls of [`Billing::call_during`].
const CALL_PAUSE: Duration = Duration::from_millis(20);
/// Timeout of one HTTP request, on a busy machine.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// How long the spend may lag, as while a node that has restarted opens its store.
const SPEND_DELAY_MAX: Duration = Duration::from_secs(30);

/// A tenant and a model.
type RowKey = (String, String);

/// A row of the ledger, in calls and picodollars.
#[derive(Debug, Default, PartialEq)]
struct LedgerSums {
    calls: u64,
    settled: u128,
    estimated: u128,
}

/// A row of the spend, summed over all days.
#[derive(Debug, Default, PartialEq)]
struct SpendSums {
    calls: u64,
    pico_usd: u64,
}

/// A call that was admitted over HTTP, and is not released yet.
#[must_use]
pub(crate) struct Grant {
    /// The count of calls up to this one, which decides its tenant, its model and its use.
    number: u64,
    /// The opaque text that the node gave.
    text: String,
}

/// The callers of a priced target, and their own record of what they did.
pub(crate) struct Billing {
    client: Client,
    http: reqwest::Client,
    addresses: Vec<String>,
    token: String,
    calls: u64,
    ledger: BTreeMap<RowKey, LedgerSums>,
    /// What the budgets count. Running calls have their upper bound, and each call is rounded up.
    charged: BTreeMap<RowKey, SpendSums>,
    /// All that the ledger has booked, also before it was taken.
    booked: BTreeMap<RowKey, SpendSums>,
    /// True from feature level 5. Before, the spend is what was charged.
    is_spend_booked: bool,
    /// The tier of each tenant that was given terms, as an index of [`TIERS`], and its own cap in microdollars.
    terms: BTreeMap<String, (usize, Option<u64>)>,
    /// One grant from each node of the first program, which stays open until [`Billing::finish`].
    first_grants: Vec<Grant>,
}

fn row_of(number: u64) -> RowKey {
    let (model, ..) = MODELS[number as usize % MODELS.len()];
    let tenant = TENANTS[number as usize % TENANTS.len()];
    (tenant.to_owned(), model.to_owned())
}

fn reports_output(number: u64) -> bool {
    !number.is_multiple_of(5)
}

fn input_of(number: u64) -> u64 {
    101 + number
}

/// The price of a call with this much output, in picodollars.
fn price_of(number: u64, output: u64) -> u64 {
    let (_, input_price, output_price) = MODELS[number as usize % MODELS.len()];
    input_of(number) * input_price + output * output_price
}

/// A budget rounds each call up to a microdollar.
fn rounded_up(pico_usd: u64) -> u64 {
    pico_usd.next_multiple_of(PICO_PER_MICRO)
}

/// What the callers do.
impl Billing {
    /// Fills a ledger, takes it, fills it again, sets terms, and leaves a grant of each node open. Returns `None` below
    /// feature level 4, which brought all of these. Access control must be on.
    pub(crate) async fn start_if_supported(rig: &Rig) -> Option<Billing> {
        let rules = rig.rules().await;
        if rules < Rules::V4 {
            return None;
        }
        let http = reqwest::Client::builder().no_proxy().timeout(REQUEST_MAX);
        let mut billing = Billing {
            client: rig.client.clone(),
            http: http.build().unwrap(),
            addresses: rig.cluster.addresses(),
            token: rig.cluster.token().unwrap().to_owned(),
            calls: 0,
            ledger: BTreeMap::new(),
            charged: BTreeMap::new(),
            booked: BTreeMap::new(),
            is_spend_booked: rules >= Rules::V5,
            terms: BTreeMap::new(),
            first_grants: Vec::new(),
        };
        let apply = |url, _| billing.http.post(url).body(POLICY);
        billing.send(1, "/v1/policy", apply).await;
        billing.call().await;
        let mut billed = billing.client.read_ledger(TARGET).await.unwrap();
        billing.client.take_ledger(&mut billed).await.unwrap();
        billing.ledger.clear();
        for node in rig.cluster.ids() {
            for _ in MODELS {
                billing.call().await;
            }
            billing.change_terms().await;
            let grant = billing.admit(node).await;
            billing.first_grants.push(grant);
        }
        billing.assert_accounts().await;
        Some(billing)
    }

    /// Has a new call admitted at a node, or at the next one if that does not answer.
    pub(crate) async fn admit(&mut self, node: u64) -> Grant {
        self.calls += 1;
        let number = self.calls;
        let (tenant, model) = row_of(number);
        // An estimate of an open range would depend on the rules.
        let output_min = if reports_output(number) {
            0
        } else {
            OUTPUT_MAX
        };
        let request = |url, sequence| {
            self.http.post(url).json(&json!({
                "target": TARGET, "tenant": tenant, "labels": {"model": model},
                "cost": {"input": input_of(number), "output": output_min}, "cost_max": {"output": OUTPUT_MAX},
                "id": format!("call-{number}"), "sequence": sequence, "failover": true, "wait_ms": 5_000,
            }))
        };
        let (answer, _) = self.send(node, "/v1/admit", request).await;
        let charged = self.charged.entry((tenant, model)).or_default();
        charged.calls += 1;
        charged.pico_usd += rounded_up(price_of(number, OUTPUT_MAX));
        let text = answer["grant"].as_str().unwrap().to_owned();
        Grant { number, text }
    }

    /// Releases a call at a node. Every fifth call does not report its output, so the ledger books it as estimated.
    pub(crate) async fn release(&mut self, node: u64, Grant { number, text }: Grant) {
        let output = reports_output(number).then_some(number % OUTPUT_MAX);
        let mut body = json!({"grant": text, "actual": {"input": input_of(number)}});
        if let Some(output) = output {
            body["actual"]["output"] = output.into();
        }
        let request = |url, _| self.http.post(url).json(&body);
        let (answer, tries) = self.send(node, "/v1/release", request).await;
        let is_repeated = tries > 1 && answer["status"] == "already";
        assert!(
            answer["status"] == "applied" || is_repeated,
            "call {number}: {answer}"
        );

        let price = price_of(number, output.unwrap_or(OUTPUT_MAX));
        let row = self.ledger.entry(row_of(number)).or_default();
        row.calls += 1;
        match output {
            Some(_) => row.settled += u128::from(price),
            None => row.estimated += u128::from(price),
        }
        let booked = self.booked.entry(row_of(number)).or_default();
        booked.calls += 1;
        booked.pico_usd += price;
        let refund = rounded_up(price_of(number, OUTPUT_MAX)) - rounded_up(price);
        self.charged.get_mut(&row_of(number)).unwrap().pico_usd -= refund;
    }

    /// Makes one call after another until `work` has ended.
    pub(crate) async fn call_during(&mut self, work: impl Future<Output = ()>) {
        let has_ended = Cell::new(false);
        let calls = async {
            while !has_ended.get() {
                self.call().await;
                sleep(CALL_PAUSE).await;
            }
        };
        tokio::join!(calls, async {
            work.await;
            has_ended.set(true);
        });
    }

    /// Gives one more tenant a tier, and every other one its own cap too. Earlier terms are never written again.
    pub(crate) async fn change_terms(&mut self) {
        let count = self.terms.len();
        let tenant = TENANTS
            .get(count)
            .map_or_else(|| format!("tenant-{count}"), |name| (*name).to_owned());
        let tier = count / 2 % TIERS.len();
        let cap = count
            .is_multiple_of(2)
            .then_some(5_000_000_000 + count as u64);
        let mut update = TenantUpdate::new(TARGET, &tenant).tier(TIERS[tier].0);
        if let Some(cap) = cap {
            update = update.cap("budget", cap);
        }
        self.client.update_tenant(update).await.unwrap();
        self.terms.insert(tenant, (tier, cap));
    }

    /// Releases the grants of the first program, and checks the accounts before and afterwards.
    pub(crate) async fn finish(&mut self) {
        self.assert_accounts().await;
        for (node, grant) in (1..).zip(std::mem::take(&mut self.first_grants)) {
            self.release(node, grant).await;
        }
        self.assert_accounts().await;
    }

    /// Has a call admitted at one node, and releases it at the next.
    async fn call(&mut self) {
        let node = self.calls + 1;
        let grant = self.admit(node).await;
        self.release(node + 1, grant).await;
    }

    /// Sends a request to a node, and on to the next ones while they are down or answer with a 5xx. `request` gets the URL and the
    /// number of the try, from 1. Returns the answer, which must be a success, and the number of tries.
    async fn send(
        &self,
        node: u64,
        path: &str,
        request: impl Fn(String, u64) -> RequestBuilder,
    ) -> (Value, u64) {
        let mut tries = 0;
        let answer = until(path, async || {
            let address = &self.addresses[(node - 1 + tries) as usize % self.addresses.len()];
            tries += 1;
            let request = request(format!("http://{address}{path}"), tries);
            let answer = request.bearer_auth(&self.token).send().await.ok()?;
            let (status, body) = (answer.status(), answer.text().await.ok()?);
            assert!(!status.is_client_error(), "{path} at {address}: {body}");
            status.is_success().then_some(body)
        });
        let answer = answer.await;
        (serde_json::from_str(&answer).unwrap(), tries)
    }
}

/// What the cluster must show.
impl Billing {
    /// Expects the ledger, the terms and the use of each budget to be exactly what the callers did.
    pub(crate) async fn assert_accounts(&self) {
        let ledger = self.client.read_ledger(TARGET).await.unwrap();
        let rows = ledger.rows().iter().cloned().map(|row| {
            let sums = LedgerSums {
                calls: row.calls,
                settled: row.settled_pico_usd,
                estimated: row.estimated_pico_usd,
            };
            ((row.tenant.unwrap(), row.value.unwrap()), sums)
        });
        assert_eq!(BTreeMap::from_iter(rows), self.ledger, "the ledger");
        assert_eq!(ledger.takes(), 1, "the takes of the ledger");

        for (tenant, &(tier, own_cap)) in &self.terms {
            let quota = self.client.quota(QuotaQuery::new(TARGET, tenant));
            let quota = quota.await.unwrap();
            let (tier, tier_cap) = TIERS[tier];
            assert_eq!(quota.terms.tier.as_deref(), Some(tier), "{tenant}");
            assert_eq!(quota.terms.caps.get("budget").copied(), own_cap, "{tenant}");
            let budget = quota.limit("budget").unwrap();
            assert_eq!(budget.cap, own_cap.unwrap_or(tier_cap), "{tenant}");
            let rows = self.charged.iter().filter(|((name, _), _)| name == tenant);
            let used: u64 = rows.map(|(_, sums)| sums.pico_usd).sum();
            assert_eq!(budget.used, used / PICO_PER_MICRO, "{tenant}");
        }
    }

    /// Expects the spend of all nodes together to be exactly what the callers did.
    pub(crate) async fn assert_spend(&self) {
        let expected = match self.is_spend_booked {
            true => &self.booked,
            false => &self.charged,
        };
        let begun = Instant::now();
        let mut spend = self.read_spend().await;
        while spend != *expected && begun.elapsed() < SPEND_DELAY_MAX {
            sleep(Duration::from_millis(100)).await;
            spend = self.read_spend().await;
        }
        assert_eq!(spend, *expected, "the spend");
    }

    async fn read_spend(&self) -> BTreeMap<RowKey, SpendSums> {
        let get = |url, _| self.http.get(url);
        // Without a first day, a test that runs into a new month would see only that month.
        let (this_month, _) = self.send(1, "/v1/spend", get).await;
        let path = match this_month["oldest_day"].as_str() {
            None | Some("") => "/v1/spend".to_owned(),
            Some(day) => format!("/v1/spend?from_day={day}"),
        };
        let (answer, _) = self.send(1, &path, get).await;
        let mut spend = BTreeMap::<RowKey, SpendSums>::new();
        for row in answer["rows"].as_array().unwrap() {
            let name = |field: &str| row[field].as_str().unwrap().to_owned();
            let sums = spend.entry((name("tenant"), name("model"))).or_default();
            sums.calls += row["calls"].as_u64().unwrap();
            sums.pico_usd += match self.is_spend_booked {
                true => name("pico_usd").parse().unwrap(),
                false => row["micro_usd"].as_u64().unwrap() * PICO_PER_MICRO,
            };
        }
        spend
    }
}

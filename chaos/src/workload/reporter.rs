//! The target that follows its providers, and its workers, which pass on responses through the client library.

use super::changing_provider::{Api, CHANGES, PERIOD_US, Tokens};
use super::library::{Waits, wait};
use super::record::{Responded, now_us};
use super::scene::{CallId, Scene};
use super::scoped_policies::{MODEL, MODELS, names};
use super::targets::{BATCH, LARGE, REQUESTS, TOKENS, Targets, Tenant, limit};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::sleep;
use weir_admission::{LabelName, ProviderName};
use weir_client::provider::{Response, Verdict};
use weir_client::{Call, Client, Error, Guard, Mode, Outcome};
use weir_kit::history::{Basis, End};
use weir_proto::v1::{self, LimitKind};

/// The workers of one host, which are one reporter.
const WORKERS: [(Tenant, Waits); 2] = [(LARGE, Waits::Woken), (BATCH, Waits::Asleep)];
/// The providers and models that they call, each with the model whose limits it shares.
const ROUTES: [(Api, &str, &str); 4] = {
    let [deep, mini, quick] = MODELS;
    [
        (Api::OpenAi, deep, deep),
        (Api::OpenAi, mini, deep),
        (Api::OpenAi, quick, quick),
        (Api::Plain, quick, quick),
    ]
};
/// The provider accounts that these make.
pub(crate) const PROVIDER_ACCOUNTS: usize = 3;

/// What is special about the end of a call.
#[derive(Clone, Copy)]
enum Quirk {
    /// Its worker dies after sending.
    Dies,
    /// The body breaks off.
    BreaksOff,
    /// Its worker names the outcome, and passes on no response.
    Types,
}

impl Targets {
    /// A version of the followed target's policy. Its caps are at times above and at times below the providers' limits.
    pub(super) fn followed_policy(&self, version: u64) -> v1::Policy {
        let [deep, mini, _] = MODELS;
        let known = |name: &str, dimension: &str, (min_cap, start_cap, cap)| v1::ProviderLimit {
            name: name.into(),
            dimension: dimension.into(),
            per_us: PERIOD_US,
            min_cap: Some(min_cap),
            start_cap: Some(start_cap),
            cap,
            ..v1::ProviderLimit::default()
        };
        // The floors let every call be served by the end, whatever was learned during the faults.
        let provider_limits = vec![
            known(
                "model-requests",
                REQUESTS,
                (2, 3, Some(3 + 2 * (version % 3))),
            ),
            known("model-tokens", TOKENS, (160, 240, None)),
            v1::ProviderLimit {
                only: [(MODEL.into(), names(&[deep, mini]))].into(),
                ..known(
                    "family-tokens",
                    TOKENS,
                    (160, 200, Some(500 - 100 * (version % 3))),
                )
            },
        ];
        v1::Policy {
            provider: Some(ProviderName::ANY.into()),
            share: if version.is_multiple_of(2) { 75 } else { 0 },
            provider_limits,
            hold_max_us: Some(PERIOD_US),
            ..self.policy(vec![limit(REQUESTS, LimitKind::Sliding, 5, 1)])
        }
    }
}

/// Deals the changes of the providers like cards, so that a run misses none. They end with the faults.
pub(super) fn plan_changes(scene: &Scene) {
    let mut provider = scene.changing_provider.borrow_mut();
    provider.plan(&scene.shuffled(CHANGES), &scene.setting.faults);
}

/// Starts the workers of one host on a client in closed mode.
pub(super) fn start(scene: &Rc<Scene>, client: &Client) {
    for worker in WORKERS {
        spawn_local(keep_calling(scene.clone(), client.clone(), worker));
    }
}

async fn keep_calling(scene: Rc<Scene>, client: Client, (tenant, waits): (Tenant, Waits)) {
    let target = &scene.targets.followed;
    scene.accounts_opened().await;
    while scene.goes_on_scoped()
        && let Some((api, model, family)) = scene.choose(&ROUTES)
    {
        let used = scene.draw(40..120);
        let tokens = Tokens {
            used,
            reserved: used + scene.draw(0..40),
        };
        let call = Call::new(target, tenant.name, tenant.priority)
            .id(scene.new_admission())
            .label(LabelName::PROVIDER, api.host())
            .label(MODEL, model)
            .cost(REQUESTS, 1)
            .cost(TOKENS, used / 2)
            .cost_max(TOKENS, tokens.reserved);
        let admission = call.admission_id();
        let id = scene.begin(admission, target, tenant, Some(Mode::Closed));
        match wait(&client, &call, waits).await {
            Ok(guard) => send(&scene, (id, admission), guard, (api, family), tokens),
            Err(Error::Unavailable { .. }) => scene.end(id, End::GivenUp),
            Err(_) => scene.end(id, End::Rejected),
        }
        scene.pause_ms(50..400).await;
    }
}

/// Sends now, and settles in the background.
fn send(
    scene: &Rc<Scene>,
    (id, admission): (CallId, &str),
    guard: Guard,
    route: (Api, &'static str),
    tokens: Tokens,
) {
    let mut provider = scene.changing_provider.borrow_mut();
    scene.count(provider.phase(now_us()).event());
    let answer = provider.answer(now_us(), route, tokens);
    let is_served = answer.verdict == Verdict::Ok;
    let used = if is_served { tokens.used } else { 0 };
    let basis = if guard.is_ungated() {
        Basis::Ungated
    } else {
        Basis::Granted
    };
    scene.send(
        id,
        1,
        basis,
        [(REQUESTS.into(), 1), (TOKENS.into(), used)].into(),
    );
    scene.end(id, End::Served);
    if answer.verdict == Verdict::Throttled {
        let has_wait = !answer.headers.is_empty();
        scene.count(if has_wait {
            "429-with-wait"
        } else {
            "429-without-wait"
        });
    }
    let quirk = scene.choose(&[Quirk::Dies, Quirk::BreaksOff, Quirk::Types]);
    let quirk = quirk.filter(|_| is_served && !scene.is_healed() && scene.draw(0..5) == 0);
    let (scene, admission) = (scene.clone(), admission.to_owned());
    spawn_local(async move {
        let after = Duration::from_millis(scene.draw(20..400));
        sleep(after).await;
        let mut response = Response::new("POST", answer.status, answer.headers, after);
        response.feed(answer.body.as_bytes());
        match quirk {
            Some(Quirk::Dies) => {
                guard.detach();
                return scene.count("dead-worker");
            }
            Some(Quirk::Types) => return drop(guard.settle(Outcome::Ok, [(TOKENS, used)]).await),
            Some(Quirk::BreaksOff) => scene.count("partial-response"),
            None => response.end(),
        }
        let receipt = guard.settle_response(response, None::<(String, u64)>).await;
        scene.responded(Responded {
            admission,
            meant: answer.verdict,
            tokens: used,
            told: receipt.ok().filter(|it| !it.is_local).map(|it| it.verdict),
        });
    });
}

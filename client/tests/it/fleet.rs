//! Fleets whose own asks keep their node slow: the overload must end by itself.
//!
//! The node performs one ask after the other, each in the same time, including those whose callers have given
//! up. So answers take longer the more is asked, and beyond some load all of them come too late.

use super::fake::{Act, Fake, admit, numbers};
use super::net::Link;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weir_client::limits::{FULL_PAUSE_MAX, LOCAL_RETRY_MAX, SHARD_BACKOFF_DOUBLINGS_MAX, SHARD_BACKOFF_AFTER};
use weir_client::{Answer, Call, Client, Mode, Origin};
use weir_proto::error::{Reason, WireError};

/// Time per ask: the node handles fifty a second.
const TIME_PER_ASK: Duration = Duration::from_millis(20);
/// The backlog beyond which asks are lost.
const BACKLOG_MAX: Duration = Duration::from_secs(1);
/// Concurrent callers. Without backoff, each asks about twice a second while it gets no answer.
const CALLERS: usize = 60;
/// A fleet must recover within this.
const RECOVERY_MAX: Duration = Duration::from_secs(15);

const LONGEST_PAUSE: Duration = LOCAL_RETRY_MAX.saturating_mul(1 << SHARD_BACKOFF_DOUBLINGS_MAX);
const REPLY_WINDOW: Duration = Duration::from_millis(100);

fn call() -> Call {
    Call::new("openai/gpt-5", "acme", "p1").cost("requests", 1)
}

/// Stalls the node for a time; after that it handles one ask after the other.
fn stall_node(fake: &Fake, stall: Duration) {
    let mut busy_until = Instant::now() + stall;
    fake.script(move |_| {
        let now = Instant::now();
        if busy_until.saturating_duration_since(now) >= BACKLOG_MAX {
            return Act::Silent(Box::new(admit()));
        }
        busy_until = busy_until.max(now) + TIME_PER_ASK;
        Act::Late(busy_until - now, Box::new(admit()))
    });
}

/// Clients that never detect an outage, so that their load continues.
fn clients(fake: &Fake, count: usize) -> Vec<Client> {
    let seeds = 1..=u64::try_from(count).unwrap();
    let options = |seed| {
        let patient = Duration::from_secs(3_600);
        fake.options().mode(Mode::Closed).ungated_after(patient).random_seed(seed)
    };
    seeds.map(|seed| Client::new(options(seed)).unwrap()).collect()
}

/// All callers ask at the same time while the node stalls. Returns when the last one has its grant.
async fn storm(count: usize) -> Duration {
    let fake = Fake::start();
    let fleet = clients(&fake, count);
    for client in &fleet {
        client.admit_wait(&call()).await.unwrap().detach();
    }
    stall_node(&fake, Duration::from_millis(990));
    let started = Instant::now();
    let mut calls = JoinSet::new();
    for caller in 0..CALLERS {
        let client = fleet[caller % count].clone();
        calls.spawn(async move { client.admit_wait(&call()).await.unwrap().detach() });
    }
    let served = timeout(Duration::from_secs(60), async {
        let mut served = Vec::new();
        while let Some(ended) = calls.join_next().await {
            ended.unwrap();
            served.push(started.elapsed());
        }
        served
    });
    let served = served.await.unwrap_or_default();
    served.last().copied().unwrap_or(Duration::MAX)
}

#[tokio::test(start_paused = true)]
async fn clients_with_one_caller_each_recover_from_a_retry_storm() {
    let last = storm(CALLERS).await;
    assert!(last < RECOVERY_MAX, "{last:?}");
}

#[tokio::test(start_paused = true)]
async fn clients_with_many_callers_recover_from_a_retry_storm() {
    let last = storm(6).await;
    assert!(last < RECOVERY_MAX, "{last:?}");
}

/// Records when each ask arrives, counted from now.
fn record_asks(fake: &Fake, mut act: impl FnMut() -> Act + Send + 'static) -> Arc<Mutex<Vec<Duration>>> {
    let (started, asked_at) = (Instant::now(), Arc::<Mutex<Vec<Duration>>>::default());
    let recorded = asked_at.clone();
    fake.script(move |_| {
        recorded.lock().unwrap().push(started.elapsed());
        act()
    });
    asked_at
}

/// The intervals between consecutive asks.
fn intervals(asked_at: &[Duration]) -> Vec<Duration> {
    asked_at.windows(2).map(|two| two[1] - two[0]).collect()
}

fn late() -> Act {
    Act::Late(REPLY_WINDOW * 3 / 2, Box::new(admit()))
}

fn refused() -> Act {
    Act::Error(WireError::new(Reason::Overloaded, "no room"))
}

fn unanswered() -> Act {
    Act::Silent(Box::new(admit()))
}

/// Whatever makes answers useless, asks become rarer up to a limit, and one usable answer ends the backoff.
#[tokio::test(start_paused = true)]
async fn useless_answers_cause_backoff_until_a_usable_one() {
    for act in [late as fn() -> Act, refused, unanswered] {
        let fake = Fake::start();
        let client = clients(&fake, 1).remove(0);
        client.admit_wait(&call()).await.unwrap().detach();
        let asked_at = record_asks(&fake, act);
        let waits = tokio::spawn({
            let client = client.clone();
            async move { client.admit_wait(&call()).await.unwrap().detach() }
        });
        sleep(Duration::from_secs(60)).await;
        let first = std::mem::take(&mut *asked_at.lock().unwrap());
        let later: Vec<Duration> = first.iter().copied().filter(|at| at.as_secs() >= 15).collect();
        // Pauses are between a quarter of the longest one and all of it; a try takes up to half a second.
        let try_max = Duration::from_millis(501);
        for gap in intervals(&later) {
            assert!(gap >= LONGEST_PAUSE / 4 && gap <= LONGEST_PAUSE + try_max, "{first:?}");
        }
        assert!(later.len() >= 6 && later.len() <= 28, "{first:?}");
        // The first rounds have normal pauses, so that a short stall delays no caller.
        // A node that has been answering gets 1.2 s for its first ask.
        let usual = LOCAL_RETRY_MAX + try_max;
        let first_gap = LOCAL_RETRY_MAX + Duration::from_millis(1_201);
        let repeats = 2 * SHARD_BACKOFF_AFTER as usize;
        assert!(first.len() > repeats && intervals(&first)[0] <= first_gap && intervals(&first)[1] <= usual, "{first:?}");

        let mut usable = Some(Act::Defer { retry_in_us: 50_000 });
        let asked_at = record_asks(&fake, move || usable.take().unwrap_or_else(act));
        while asked_at.lock().unwrap().len() < 4 {
            sleep(Duration::from_millis(1)).await;
        }
        let again = intervals(&asked_at.lock().unwrap());
        assert!(again[0] < Duration::from_millis(60), "the node's deferral counts: {again:?}");
        assert!(again[1] <= first_gap && again[2..].iter().all(|gap| *gap <= usual), "{again:?}");
        fake.script(|_| admit());
        waits.await.unwrap();
    }
}

/// All callers benefit from what one learns: the others return soon, but no faster than usable answers come in.
#[tokio::test(start_paused = true)]
async fn usable_answers_resume_paused_callers() {
    const WAITING: usize = 40;
    let fake = Fake::start();
    let client = clients(&fake, 1).remove(0);
    fake.script(|_| late());
    let mut calls = JoinSet::new();
    for _ in 0..WAITING {
        let client = client.clone();
        calls.spawn(async move {
            client.admit_wait(&call()).await.unwrap().detach();
            Instant::now()
        });
    }
    sleep(Duration::from_secs(40)).await;
    let takes = Duration::from_millis(10);
    let asked_at = record_asks(&fake, move || Act::Late(takes, Box::new(admit())));
    let mut served = calls.join_all().await;
    served.sort_unstable();
    let spread = served[WAITING - 1] - served[0];
    // Doubled with every round trip: 1, 3, 7, 15, 31, 40.
    assert!(spread >= takes * 4 && spread <= takes * 10, "{spread:?}");
    assert_eq!(asked_at.lock().unwrap().len(), WAITING);
}

/// The mode takes over as soon as it would without backoff.
#[tokio::test(start_paused = true)]
async fn backoff_does_not_delay_the_detection_of_an_outage() {
    for caller in 0..20 {
        let fake = Fake::start();
        let ungated_after = Duration::from_secs(20);
        let client = Client::new(fake.options().ungated_after(ungated_after).random_seed(caller)).unwrap();
        client.admit_wait(&call()).await.unwrap().detach();
        fake.script(|_| unanswered());
        let started = Instant::now();
        let guard = client.admit_wait(&call()).await.unwrap();
        let took = started.elapsed();
        assert!(guard.is_ungated());
        assert!(took >= ungated_after && took < ungated_after + Duration::from_millis(910), "{took:?}");
    }
}

/// Late grants do not tie up capacity while their callers pause.
#[tokio::test(start_paused = true)]
async fn a_late_grant_is_returned_before_a_long_pause() {
    let fake = Fake::start();
    let client = clients(&fake, 1).remove(0);
    fake.script(|_| late());
    let waits = tokio::spawn(async move { client.admit_wait(&call()).await.unwrap().detach() });
    // A grant is held in at most 15 % of the samples.
    sleep(Duration::from_secs(20)).await;
    let mut held = 0;
    for _ in 0..1_000 {
        sleep(Duration::from_millis(40)).await;
        held += fake.world().held.len();
    }
    assert!(held <= 150, "{held}");
    let asks = numbers(&fake.world().asks);
    let cancels = fake.world().cancels.len();
    assert_eq!(asks, (1..=u32::try_from(asks.len()).unwrap()).collect::<Vec<_>>());
    assert!(cancels > 0 && cancels < asks.len(), "{cancels} of {asks:?}");
    fake.script(|_| admit());
    waits.await.unwrap();
}

/// Deadlines hold, however rare the asks have become.
#[tokio::test(start_paused = true)]
async fn backoff_keeps_deadlines_and_uses_the_time_before_them() {
    let fake = Fake::start();
    let client = clients(&fake, 1).remove(0);
    let asked_at = record_asks(&fake, late);
    let (started, deadline) = (Instant::now(), Duration::from_secs(20));
    let error = client.admit_wait(&call().deadline(deadline)).await.unwrap_err();
    assert!(matches!(error, weir_client::Error::DeadlinePassed), "{error}");
    assert!(started.elapsed() <= deadline + Duration::from_millis(10), "{:?}", started.elapsed());
    let last = *asked_at.lock().unwrap().last().unwrap();
    assert!(deadline - last < LOCAL_RETRY_MAX, "{last:?}");
}

/// Callers with their own timers get the same pauses.
#[tokio::test(start_paused = true)]
async fn deferrals_grow_during_backoff() {
    let fake = Fake::start();
    let client = clients(&fake, 1).remove(0);
    fake.script(|_| late());
    let mut ticket = None;
    let mut pauses = Vec::new();
    for _ in 0..12 {
        let Answer::Deferred(deferral) = client.try_admit(&call().id("same"), ticket).await.unwrap() else {
            panic!("admitted late");
        };
        assert_eq!(deferral.origin, Origin::LateAnswer);
        pauses.push(deferral.retry_in);
        ticket = Some(deferral.ticket);
        sleep(deferral.retry_in).await;
    }
    assert!(pauses[..2].iter().all(|pause| *pause <= LOCAL_RETRY_MAX), "{pauses:?}");
    assert!(pauses[8..].iter().all(|pause| *pause >= LONGEST_PAUSE / 4), "{pauses:?}");
}

/// A try that a deadline cut short says nothing about the shard.
#[tokio::test(start_paused = true)]
async fn tries_cut_short_by_a_deadline_cause_no_backoff() {
    let fake = Fake::start();
    let client = clients(&fake, 1).remove(0);
    client.admit_wait(&call()).await.unwrap().detach();
    fake.script(|_| late());
    for _ in 0..20 {
        let impatient = call().deadline(Duration::from_millis(30));
        let Answer::Deferred(_) = client.try_admit(&impatient, None).await.unwrap() else {
            panic!("admitted late");
        };
        sleep(Duration::from_secs(1)).await;
    }
    for _ in 0..SHARD_BACKOFF_AFTER {
        let Answer::Deferred(deferral) = client.try_admit(&call(), None).await.unwrap() else {
            panic!("admitted late");
        };
        assert!(deferral.retry_in <= LOCAL_RETRY_MAX, "{deferral:?}");
        sleep(deferral.retry_in).await;
    }
}

/// A node that has no room for a connection says so. It is alive, so this is no outage, and the client connects
/// less and less often, because connections are what costs the node most.
#[tokio::test(start_paused = true)]
async fn a_client_refused_for_lack_of_room_backs_off_and_waits() {
    let fake = Fake::start();
    fake.net.set_all(Link::Full);
    // With the default `ungated_after`.
    let client = Client::new(fake.options().random_seed(1)).unwrap();
    let waits = tokio::spawn({
        let client = client.clone();
        async move { client.admit_wait(&call()).await.unwrap() }
    });
    sleep(Duration::from_secs(15)).await;
    let first = fake.net.connection_attempts();
    sleep(Duration::from_secs(60)).await;
    let later = fake.net.connection_attempts() - first;
    // A minute of pauses of 0.4 to 1.6 s.
    assert!((37..=90).contains(&later), "{first}, then {later}");
    assert!(first <= 40, "{first}");
    assert_eq!(client.stats().outages, 0);
    fake.net.set_all(Link::Up);
    let guard = timeout(FULL_PAUSE_MAX + Duration::from_millis(100), waits).await.unwrap().unwrap();
    assert!(!guard.is_ungated());
}

/// The leader is gone and its followers have no room for the client, so no answer comes for the shard. That is
/// an outage, and detected as fast as any other.
#[tokio::test(start_paused = true)]
async fn full_nodes_do_not_hide_an_outage() {
    for seed in 0..20 {
        let fake = Fake::start();
        let client = Client::new(fake.options().random_seed(seed)).unwrap();
        client.admit_wait(&call()).await.unwrap().detach();
        fake.net.set_all(Link::Full);
        fake.kill_leader();
        let started = Instant::now();
        let guard = client.admit_wait(&call()).await.unwrap();
        let took = started.elapsed();
        assert!(guard.is_ungated());
        assert!(took >= Duration::from_secs(3) && took < Duration::from_millis(3_910), "{took:?}");
        guard.detach();

        // A full node is probed rarely, and the client notices when there is room again.
        fake.net.set_all(Link::Full);
        sleep(Duration::from_secs(15)).await;
        let before = fake.net.connection_attempts();
        for _ in 0..60 {
            client.admit_wait(&call()).await.unwrap().detach();
            sleep(Duration::from_secs(1)).await;
        }
        let connection_attempts = fake.net.connection_attempts() - before;
        assert!((6..=30).contains(&connection_attempts), "{connection_attempts}");
        fake.elect(2);
        fake.net.set_all(Link::Up);
        let repaired_at = Instant::now();
        while client.admit_wait(&call()).await.unwrap().is_ungated() {
            assert!(repaired_at.elapsed() < Duration::from_secs(12), "{:?}", repaired_at.elapsed());
            sleep(Duration::from_millis(10)).await;
        }
    }
}

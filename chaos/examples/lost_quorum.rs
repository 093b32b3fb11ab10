//! A fleet that survives a lost quorum: `cargo run -p weir-chaos --example lost_quorum`.
//!
//! Three workers share 20 calls a second. Two of three nodes lose their power for ten seconds. The workers go on, each
//! with a quarter of the cap, and return to the cluster when it is back. To test your own fleet, replace `work`.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use turmoil::Sim;
use weir_chaos::Cluster;
use weir_chaos::sim::NodeId;
use weir_client::{Call, Client, Mode, Options, Outcome, wire};

const TARGET: &str = "provider/chat";
const CAP_PER_SECOND: u64 = 20;
const PHASE: Duration = Duration::from_secs(10);
const CAP_PER_PHASE: u64 = CAP_PER_SECOND * PHASE.as_secs();

/// Calls that the workers sent.
#[derive(Default)]
struct Sent {
    granted: Cell<u64>,
    ungated: Cell<u64>,
}

fn main() -> turmoil::Result {
    let mut sim = turmoil::Builder::new()
        .rng_seed(1)
        .simulation_duration(Duration::from_secs(60))
        .max_message_latency(Duration::from_millis(5))
        // Unread writes per connection. turmoil's 64 are far less than a real socket buffers.
        .tcp_capacity(65_536)
        .build();
    let cluster = Cluster::in_turmoil(&mut sim, 3);
    sim.client("operator", put_policy(cluster.client_options()));
    sim.run()?;

    let sent = Rc::new(Sent::default());
    for worker in 1..=3 {
        let options = cluster
            .client_options()
            .mode(Mode::Local)
            .local_share_ppm(250_000);
        sim.client(format!("worker-{worker}"), work(options, Rc::clone(&sent)));
    }
    let (granted, ungated) = phase(&mut sim, &sent, "healthy")?;
    assert!(granted > 0 && ungated == 0);

    cluster.crash(&mut sim, NodeId(1));
    cluster.crash(&mut sim, NodeId(2));
    let (granted, ungated) = phase(&mut sim, &sent, "no quorum")?;
    assert!(ungated > 0, "the fleet stood still");
    assert!(granted + ungated <= CAP_PER_PHASE);

    cluster.restart(&mut sim, NodeId(1));
    cluster.restart(&mut sim, NodeId(2));
    // The first worker to return can be granted the whole cap while the others still use their shares.
    let (_, ungated) = phase(&mut sim, &sent, "recovering")?;
    assert!(ungated <= CAP_PER_SECOND, "the fleet was slow to return");
    let (granted, ungated) = phase(&mut sim, &sent, "healthy")?;
    assert!(granted > 0 && ungated == 0, "the fleet did not return");
    Ok(())
}

/// Lets ten simulated seconds pass, and returns how many calls were sent with a grant and without.
fn phase(sim: &mut Sim<'_>, sent: &Sent, name: &str) -> turmoil::Result<(u64, u64)> {
    let end = sim.elapsed() + PHASE;
    while sim.elapsed() < end {
        sim.step()?;
    }
    let (granted, ungated) = (sent.granted.take(), sent.ungated.take());
    println!("{name:<10} {granted:>3} granted {ungated:>3} ungated");
    assert!(granted <= CAP_PER_PHASE);
    Ok((granted, ungated))
}

async fn work(options: Options, sent: Rc<Sent>) -> turmoil::Result {
    let client = Client::new(options)?;
    loop {
        let call = Call::new(TARGET, "acme", "batch").cost("requests", 1);
        let guard = client.admit_wait(&call).await?;
        let count = if guard.is_ungated() {
            &sent.ungated
        } else {
            &sent.granted
        };
        count.update(|count| count + 1);
        tokio::time::sleep(Duration::from_millis(50)).await;
        guard.settle(Outcome::Ok, [("requests", 1)]).await?;
    }
}

async fn put_policy(options: Options) -> turmoil::Result {
    let policy = wire::Policy {
        limits: vec![wire::Limit {
            name: "rps".into(),
            dimension: "requests".into(),
            cap: CAP_PER_SECOND,
            per_us: 1_000_000,
            kind: wire::LimitKind::Sliding.into(),
            enforced_by: wire::EnforcedBy::Provider.into(),
            ..Default::default()
        }],
        priorities: vec![wire::Priority {
            name: "batch".into(),
            weight: 1,
        }],
        ..Default::default()
    };
    Client::new(options)?
        .put_target(TARGET, policy, None)
        .await?;
    Ok(())
}

#[test]
fn the_fleet_survives() -> turmoil::Result {
    main()
}

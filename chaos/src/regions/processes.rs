//! Plays a plan on three processes with delayed links.

use super::figures::Starts;
use super::fleet::Fleet;
use super::plan::{Fault, Layout, Plan, Region, TARGET};
use super::relay::{self, Relay};
use anyhow::{bail, ensure};
use futures::future::try_join_all;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use weir_client::Options;
use weir_kit::{Cluster, Port};

/// Plays a plan in real time. `program` is `weir-under-test`.
///
/// # Errors
/// The plan has anything but [`Layout::Spread`] and [`Fault::Held`], a node fails, or a worker gets an error.
pub async fn with_processes(program: &Path, plan: &Plan) -> anyhow::Result<Starts> {
    ensure!(
        plan.layout == Layout::Spread,
        "{:?} is only simulated",
        plan.layout
    );
    let begun = Instant::now();
    let mut cluster = Cluster::new(program, 1)?;
    let held = watch::Sender::new(None);
    let mut relays = JoinSet::new();
    for (id, to) in (1..).zip(Region::ALL) {
        for from in Region::ALL.into_iter().filter(|from| *from != to) {
            for port in [Port::Client, Port::Peer] {
                let (node, held) = (cluster.host(id).socket(port), held.subscribe());
                relays.spawn(
                    Relay {
                        from,
                        to,
                        node,
                        held,
                    }
                    .bind()
                    .await?,
                );
            }
        }
        cluster.set_variable_of(id, "WEIR__NODE__REGION", to.name());
        cluster.set_variable_of(id, relay::VARIABLE, to.name());
        cluster.start_node(id)?;
    }
    cluster.wait_until_whole().await?;
    cluster
        .client()?
        .put_target(TARGET, plan.policy(), None)
        .await?;

    let (starts, now) = (Starts::default(), || begun.elapsed());
    let fleets = (1..).zip(Region::ALL).map(|(id, region)| {
        let options = Options::new([cluster.address(id)])
            .connector(Arc::new(move |endpoint| relay::connect(region, &endpoint)));
        Fleet {
            plan,
            region,
            starts: &starts,
            now: &now,
        }
        .run(options)
    });
    let faults = async {
        for (during, fault) in &plan.faults {
            let Fault::Held(region) = fault else {
                bail!("{fault:?} is only simulated")
            };
            for (at, region) in [(during.start, Some(*region)), (during.end, None)] {
                sleep_until(begun + at).await;
                held.send_replace(region);
            }
        }
        sleep_until(begun + plan.end).await;
        Ok(())
    };
    tokio::select! {
        failed = try_join_all(fleets) => drop(failed?),
        played = faults => played?,
    }
    cluster.wait_until_whole().await?;
    Ok(starts)
}

//! `weir dev --regions`.

use std::time::Duration;
use weir_node::config::Config;
use weir_node::dev::{Cluster, ClusterError, ClusterOptions, Network};

/// The founders are in the first.
const NAMES: [&str; 5] = ["us", "eu", "ap", "sa", "af"];
/// Across the Atlantic, and across the Pacific.
const DELAYS: [Duration; 2] = [Duration::from_millis(80), Duration::from_millis(150)];
/// More than around the world, and less than nodes wait for a connection.
const DELAY_MAX: Duration = Duration::from_millis(400);

#[derive(Clone, Debug, clap::Args)]
pub(super) struct RegionArgs {
    /// Number of regions, 2 to 5: us, eu, ap, sa, af. The nodes are in the region us, and each other region gets an edge node.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(2..=NAMES.len() as i64))]
    regions: Option<u8>,
    /// Round-trip times from the region us to each other region, at most 400ms. The last time also applies to all further
    /// regions. Default: 80ms,150ms.
    #[arg(long, value_name = "TIMES", requires = "regions", value_delimiter = ',', value_parser = parse_delay)]
    delay: Vec<Duration>,
}

fn parse_delay(text: &str) -> Result<Duration, String> {
    let delay = weir_policy::parse_span(text).map(Duration::from_micros)?;
    (delay <= DELAY_MAX)
        .then_some(delay)
        .ok_or(format!("must be at most {DELAY_MAX:?}"))
}

impl RegionArgs {
    /// The regions after the first, with their round trips to it.
    pub(super) fn others(&self) -> Vec<(&'static str, Duration)> {
        let delays = if self.delay.is_empty() {
            &DELAYS[..]
        } else {
            &self.delay
        };
        let delays = delays.iter().chain(delays.last().into_iter().cycle());
        let names = NAMES.into_iter().take(self.regions.unwrap_or(0).into());
        names.skip(1).zip(delays.copied()).collect()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let (given, most) = (self.delay.len(), self.others().len());
        if given > most {
            return Err(format!(
                "--delay has {given} times, but --regions leaves room for {most}"
            ));
        }
        Ok(())
    }

    pub(super) async fn start(
        &self,
        options: ClusterOptions,
        configure: impl FnMut(&mut Config),
    ) -> Result<Cluster, ClusterError> {
        if self.regions.is_none() {
            return Cluster::start_with(options, configure).await;
        }
        let edges = self.others().into_iter().map(|(region, _)| region);
        let network = Network::new(self.others());
        Cluster::start_in_regions_with(options, network, NAMES[0], edges, configure).await
    }

    /// What to add to the line of a node in this region.
    pub(super) fn describe(&self, region: &str) -> String {
        match self.others().iter().find(|(name, _)| *name == region) {
            Some((_, delay)) => format!("   region {region}, {delay:?} away"),
            None if region.is_empty() => String::new(),
            None => format!("   region {region}"),
        }
    }
}

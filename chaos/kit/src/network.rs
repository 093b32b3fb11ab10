//! Loopback addresses that no other test uses, and what a node's admin port says.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Subnets from 127.1.0.0/24 to 127.254.255.0/24. Other programs of the machine listen on 127.0.0.1.
const SUBNETS: u32 = 254 * 256;
/// Timeout of a request to the admin port; generous, for Valgrind and busy machines.
const GET_WITHIN: Duration = Duration::from_secs(40);

/// A subnet of 127.0.0.0/8.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network([u8; 2]);

/// What a node listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Calls of clients.
    Client = 7400,
    /// Other nodes.
    Peer = 7401,
    /// Metrics and probes.
    Admin = 7402,
}

/// The addresses of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses(Ipv4Addr);

/// A node's metrics at one moment.
#[derive(Clone, Debug)]
pub struct Metrics(pub String);

impl Network {
    /// A subnet that this process has not used before. Each process begins at another place, derived from its id.
    pub fn unused() -> Network {
        static TAKEN: AtomicU32 = AtomicU32::new(0);
        let first = std::process::id().wrapping_mul(0x9e37_79b1) >> 16;
        let number = (first + TAKEN.fetch_add(1, Ordering::Relaxed)) % SUBNETS;
        let [.., high, low] = number.to_be_bytes();
        Network([high + 1, low])
    }

    /// The addresses of the host with this number, from 1 to 254.
    pub fn host(self, number: u64) -> Addresses {
        let ([high, low], [.., host]) = (self.0, number.to_be_bytes());
        Addresses(Ipv4Addr::new(127, high, low, host))
    }
}

impl Addresses {
    /// The address of one port.
    pub fn socket(self, port: Port) -> SocketAddr {
        (self.0, port as u16).into()
    }

    /// The same as `host:port`.
    pub fn of(self, port: Port) -> String {
        self.socket(port).to_string()
    }

    /// The keys `client`, `peer` and `admin`, as lines of a configuration file.
    pub fn toml(self) -> String {
        let [client, peer, admin] = [Port::Client, Port::Peer, Port::Admin].map(|it| self.of(it));
        format!("client = '{client}'\npeer = '{peer}'\nadmin = '{admin}'\n")
    }

    /// Status and text of a path such as `/readyz` at the admin port, on a new connection.
    pub async fn get(self, path: &str) -> anyhow::Result<(u16, String)> {
        let http = reqwest::Client::builder().no_proxy().timeout(GET_WITHIN);
        let url = format!("http://{}{path}", self.of(Port::Admin));
        let answer = http.build()?.get(url).send().await?;
        Ok((answer.status().as_u16(), answer.text().await?))
    }

    /// Reads `/metrics`.
    pub async fn metrics(self) -> anyhow::Result<Metrics> {
        Ok(Metrics(self.get("/metrics").await?.1))
    }
}

impl Metrics {
    /// The value of the sample with exactly this name and these labels, such as `weir_connections{port="peer"}`.
    pub fn value(&self, sample: &str) -> Option<f64> {
        let value = |line: &str| line.strip_prefix(sample)?.strip_prefix(' ')?.parse().ok();
        self.0.lines().find_map(value)
    }

    /// The sum of a metric's samples whose labels contain `labels`; `None` if there is no such sample.
    pub fn sum(&self, name: &str, labels: &str) -> Option<f64> {
        let value = |line: &str| {
            let (its_labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
            let is_this_metric = its_labels.is_empty() || its_labels.starts_with('{');
            (is_this_metric && its_labels.contains(labels)).then(|| value.parse::<f64>().ok())?
        };
        self.0.lines().filter_map(value).reduce(|a, b| a + b)
    }
}

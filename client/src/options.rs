//! Options of a client.

use crate::limits::{PATIENCE, SEEDS_MAX, TRY_TIMEOUT_MAX, TRY_TIMEOUT_MIN, UNGATED_AFTER_MAX};
use crate::transport::credentials::Credentials;
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use weir_proto::address::{Address, AddressError, url};

/// Makes the connection to one node. Tests and simulations supply their own. It must not block, so connect
/// lazily.
pub type Connector = Arc<dyn Fn(Endpoint) -> Channel + Send + Sync>;

/// What happens to calls when the cluster has not answered for [`Options::ungated_after`].
///
/// The mode does not decide a call for which a limit that we enforce ourselves is known to be spent. That call is deferred or
/// rejected as the cluster last answered, until the time that it named.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Calls go out, and are counted and reported later: only the provider's own limit remains. For work that is worth
    /// the risk of a 429.
    #[default]
    Open,
    /// Calls go out if they fit this client's share of the last known caps ([`Options::local_share_ppm`]) and are
    /// deferred otherwise. If no policy was read before the outage they are refused, as in [`Mode::Closed`].
    Local,
    /// Calls are refused with [`crate::Error::Unavailable`]. For limits that must never be exceeded.
    Closed,
}

/// How operations are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    /// Over one stream per node, shared by all callers: several times cheaper for client and node, and waiting
    /// calls can be woken. Nodes that do not support sessions get unary calls.
    #[default]
    Session,
    /// One unary call each, for networks that break long-lived streams.
    Unary,
}

/// A time limit among the options.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Timeout {
    /// A default, which gives way to slow answers.
    AtLeast(Duration),
    /// The user's choice.
    Exactly(Duration),
}

impl Timeout {
    /// The limit while answers are fast.
    pub(crate) fn shortest(self) -> Duration {
        self.given(Duration::ZERO)
    }

    /// The limit, given that answers need `needed`.
    pub(crate) fn given(self, needed: Duration) -> Duration {
        match self {
            Timeout::AtLeast(limit) => limit.max(needed),
            Timeout::Exactly(limit) => limit,
        }
    }
}

/// Options of a client. Created by [`Options::new`], changed by the methods, validated by
/// [`crate::Client::new`].
#[derive(Clone, derive_more::Debug)]
pub struct Options {
    pub(crate) seeds: Vec<String>,
    pub(crate) region: Option<String>,
    pub(crate) mode: Mode,
    pub(crate) ungated_after: Duration,
    pub(crate) try_timeout: Timeout,
    pub(crate) answer_within: Timeout,
    pub(crate) local_share_ppm: u32,
    pub(crate) prepaid: bool,
    pub(crate) transport: Transport,
    #[debug(skip)]
    pub(crate) connector: Option<Connector>,
    pub(crate) credentials: Credentials,
    #[debug(skip)]
    pub(crate) random_seed: Option<u64>,
}

impl Options {
    /// Default options with these seeds.
    ///
    /// A seed is the client address of any node, `host:port` or `http://host:port`; the client learns the other
    /// nodes from it. 1-64 seeds. One text may hold several with commas between them, as `WEIR_SERVER` does; white
    /// space around a seed and empty seeds do not count.
    pub fn new<S: Into<String>>(seeds: impl IntoIterator<Item = S>) -> Options {
        Options {
            seeds: split_seeds(seeds.into_iter().map(Into::into).collect()),
            region: None,
            mode: Mode::Open,
            ungated_after: Duration::from_secs(3),
            try_timeout: Timeout::AtLeast(Duration::from_millis(250)),
            answer_within: Timeout::AtLeast(Duration::from_millis(500)),
            local_share_ppm: 10_000,
            transport: Transport::Session,
            prepaid: false,
            connector: None,
            credentials: Credentials::default(),
            random_seed: None,
        }
    }

    /// The region of this client, as its nodes name it. Calls then go to a node there, the *branch*, which starts most
    /// of them without waiting for another region. While the region has no node that answers, they go to the leaders,
    /// as they do by default.
    pub fn region(mut self, region: impl Into<String>) -> Options {
        self.region = Some(region.into());
        self
    }

    /// What happens to calls in a long outage. Default [`Mode::Open`].
    pub fn mode(mut self, mode: Mode) -> Options {
        self.mode = mode;
        self
    }

    /// How long calls are deferred while the cluster does not answer, before the mode decides. At most an hour;
    /// default 3 s, longer than a leader election. Calls go on waiting if a node then shows that the shard still has its quorum.
    /// With zero the mode decides at the first missing answer, and no node is asked for that.
    pub fn ungated_after(mut self, ungated_after: Duration) -> Options {
        self.ungated_after = ungated_after;
        self
    }

    /// How long a node may leave a request unanswered before the client turns to another. Zero if the user has set the timeout
    /// of a try, and always short enough to leave time for a search before the mode decides.
    pub(crate) fn patience(&self) -> Duration {
        match self.try_timeout {
            Timeout::AtLeast(_) => PATIENCE.min(self.ungated_after * 2 / 5),
            Timeout::Exactly(_) => Duration::ZERO,
        }
    }

    /// Timeout of one send, 1 ms to 10 s. By default 1.2 s at a node that has been answering, 250 ms in a search for one,
    /// up to 2 s where answers take longer, and up to 7 s while commits are slow; a time that is set does not adapt.
    /// Doubled while the client backs off from a shard, when a decision sends only once.
    pub fn try_timeout(mut self, try_timeout: Duration) -> Options {
        self.try_timeout = Timeout::Exactly(try_timeout);
        self
    }

    /// How long one decision may take while answers are missing, 1 ms to 10 s. After that the caller gets a deferral
    /// (or what the mode decides) and can free its slot. By default 500 ms, or 1.2 s for a call that waits in this process,
    /// and up to 2.5 s where answers take longer; a time that is set does not adapt. The call's deadline shortens it.
    pub fn answer_within(mut self, answer_within: Duration) -> Options {
        self.answer_within = Timeout::Exactly(answer_within);
        self
    }

    /// This client's share of every cap in [`Mode::Local`], in millionths, 1 to 1 000 000. Default 10 000 (1
    /// %), safe for up to a hundred clients if no call costs more than a quarter of that share. Set it to
    /// 1 000 000 divided by the number of clients.
    pub fn local_share_ppm(mut self, local_share_ppm: u32) -> Options {
        self.local_share_ppm = local_share_ppm;
        self
    }

    /// How asks, releases, cancels and extensions are sent. Default [`Transport::Session`].
    pub fn transport(mut self, transport: Transport) -> Options {
        self.transport = transport;
        self
    }

    /// Lets frequent calls start on prepaid grants, without a round trip. Default false.
    ///
    /// Calls with the same target, tenant, priority, labels and dimensions have the same *key*. Once a key has about 80 calls a
    /// second, the client asks for many at once, and returns what it has not started after 20 to 250 ms. Limits, shares and
    /// the ledger hold as for single calls. A prepaid call has no place in the queue, no grant to detach and no price of its own.
    ///
    /// Calls with an [id](crate::Call::id) or a ticket, and those marked [`Call::singly`](crate::Call::singly), always ask by
    /// themselves. So do those that the cluster does not prepay, such as calls that need a slot.
    pub fn prepaid(mut self, prepaid: bool) -> Options {
        self.prepaid = prepaid;
        self
    }

    /// A custom way to connect. Default: TCP, on first use. It excludes [`Options::ca`].
    pub fn connector(mut self, connector: Connector) -> Options {
        self.connector = Some(connector);
        self
    }

    /// Seeds the generator of jitter and attempt numbers, to make simulations reproducible. Never use it in
    /// production: attempts of different clients must differ. Default: seeded by the operating system.
    ///
    /// While tokio's time is paused, it also gives calls their ids, unless [`crate::Call::admission_id`] read one before
    /// the client saw the call. So each client of a simulation needs its own seed, and a new one after a restart.
    pub fn random_seed(mut self, random_seed: u64) -> Options {
        self.random_seed = Some(random_seed);
        self
    }

    /// Reports the first option that is out of range.
    pub(crate) fn check(&self) -> Result<(), OptionsError> {
        if self.seeds.is_empty() || self.seeds.len() > SEEDS_MAX {
            return Err(OptionsError::Seeds {
                count: self.seeds.len(),
            });
        }
        for seed in &self.seeds {
            let wrong = |reason: String| OptionsError::Seed {
                seed: seed.clone(),
                reason,
            };
            check_seed(seed).map_err(wrong)?;
            endpoint_of(seed).map_err(|reason| wrong(reason.to_string()))?;
        }
        let tries = TRY_TIMEOUT_MIN..=TRY_TIMEOUT_MAX;
        if !tries.contains(&self.try_timeout.shortest()) {
            return Err(must_be("try_timeout", "1 ms to 10 s"));
        }
        if !tries.contains(&self.answer_within.shortest()) {
            return Err(must_be("answer_within", "1 ms to 10 s"));
        }
        if self.ungated_after > UNGATED_AFTER_MAX {
            return Err(must_be("ungated_after", "0 to 1 h"));
        }
        if !(1..=1_000_000).contains(&self.local_share_ppm) {
            return Err(must_be("local_share_ppm", "1 to 1 000 000"));
        }
        Ok(())
    }
}

/// The endpoint of an address with or without a scheme.
pub(crate) fn endpoint_of(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    if address.contains("://") {
        Endpoint::from_shared(address.to_owned())
    } else {
        Endpoint::from_shared(url(address))
    }
}

/// The seeds in these lists. If there is none, the lists stay as they are, for the error to quote.
fn split_seeds(lists: Vec<String>) -> Vec<String> {
    let seeds = lists.iter().flat_map(|list| list.split(',')).map(str::trim);
    let seeds = Vec::from_iter(seeds.filter(|seed| !seed.is_empty()).map(str::to_owned));
    if seeds.is_empty() { lists } else { seeds }
}

fn check_seed(seed: &str) -> Result<(), String> {
    match Address::parse(seed.strip_prefix("http://").unwrap_or(seed)) {
        Ok(_) => Ok(()),
        Err(AddressError::Scheme) => {
            Err("only http:// is supported; for TLS, leave out the scheme and set `ca`".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}

pub(crate) fn must_be(option: &'static str, range: &'static str) -> OptionsError {
    OptionsError::Range { option, range }
}

/// Why [`crate::Client::new`] rejects its options.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// No seeds, or too many.
    #[error("a client needs 1 to {SEEDS_MAX} seeds, has {count}")]
    Seeds {
        /// How many were given.
        count: usize,
    },
    /// A seed is not a valid address.
    #[error("seed {seed:?} is not host:port: {reason}")]
    Seed {
        /// The seed as given.
        seed: String,
        /// What is wrong with the seed.
        reason: String,
    },
    /// An option is out of range, or names a file that cannot be used.
    #[error("{option} must be {range}")]
    Range {
        /// Name of the option.
        option: &'static str,
        /// What the option's value must be.
        range: &'static str,
    },
    /// The client was created outside a tokio runtime, which its background task needs.
    #[error("a client must be made inside a tokio runtime")]
    NoRuntime,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_out_of_range_are_rejected() {
        let good = || Options::new(["127.0.0.1:7400"]);
        assert_eq!(good().check(), Ok(()));
        assert_eq!(
            Options::new(["http://[::1]:7400", "node-1.example:7400"]).check(),
            Ok(())
        );
        assert_eq!(
            Options::new([""; 0]).check(),
            Err(OptionsError::Seeds { count: 0 })
        );
        assert_eq!(
            Options::new(vec!["a:1"; SEEDS_MAX + 1]).check(),
            Err(OptionsError::Seeds {
                count: SEEDS_MAX + 1
            })
        );
        assert!(matches!(
            Options::new(["no spaces:1"]).check(),
            Err(OptionsError::Seed { .. })
        ));
        for seed in [
            "",
            "nonsense",
            ":1",
            "a:0",
            "a:65536",
            "http://a/b:1",
            "https://a:1",
            "::1:7400",
            "10.0.0.256:7400",
            "weir-0..svc:7400",
        ] {
            let checked = Options::new([seed]).check();
            assert!(matches!(checked, Err(OptionsError::Seed { .. })), "{seed}");
        }
        for seed in ["a:1", "http://a:65535", "[::1]:7400"] {
            assert_eq!(Options::new([seed]).check(), Ok(()), "{seed}");
        }
        let bad = [
            (good().try_timeout(Duration::ZERO), "try_timeout"),
            (good().try_timeout(Duration::from_secs(11)), "try_timeout"),
            (good().answer_within(Duration::ZERO), "answer_within"),
            (
                good().ungated_after(Duration::from_secs(3_601)),
                "ungated_after",
            ),
            (good().local_share_ppm(0), "local_share_ppm"),
            (good().local_share_ppm(1_000_001), "local_share_ppm"),
        ];
        for (options, name) in bad {
            match options.check() {
                Err(OptionsError::Range { option, .. }) => assert_eq!(option, name),
                other => panic!("{name}: {other:?}"),
            }
        }
    }
}

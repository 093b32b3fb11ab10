//! What an operator sees of a gateway: its `metrics`, its `report` to the nodes, and the `record` of each request, which makes
//! its log line and its span.

mod metrics;
mod record;
mod report;

pub use self::metrics::set_build;
pub(crate) use self::metrics::{Breaker, Failure, Metrics};
pub(crate) use self::record::Record;
pub use self::record::link_spans;
pub(crate) use self::report::{Refusals, keep_reporting};

use crate::limits::SHOWN_NAME_BYTES_MAX;
use crate::shared::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use weir_net::listen::LogThrottle;

/// Limits the warnings that every call could cause to one of each kind in a second.
#[derive(Default)]
pub(crate) struct Warnings(Mutex<BTreeMap<&'static str, LogThrottle>>);

impl Warnings {
    /// If a warning of this kind is due, how many were left out since the last one.
    pub(crate) fn due(&self, kind: &'static str) -> Option<u64> {
        lock(&self.0).entry(kind).or_default().due()
    }
}

/// As much of a caller's name for something as is shown.
fn shown(name: &str) -> &str {
    let end = name.floor_char_boundary(SHOWN_NAME_BYTES_MAX);
    name.get(..end).unwrap_or_default()
}

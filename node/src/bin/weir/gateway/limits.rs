//! The bounds of the command's waits and retries, each with its reason.

use std::time::Duration;
use weir_node::limits::STOP_WITHIN;

/// How long `--check` waits for the cluster. The client gives up on one request after ten seconds, and says why.
pub(super) const CHECK_WITHIN: Duration = Duration::from_secs(30);
/// How long a new node may take to answer: several elections on a busy machine with a slow disk.
pub(super) const FOUND_WITHIN: Duration = Duration::from_secs(60);
/// How long the greeting waits for the gateway to reach its cluster. One that has grown may lack a quorum for longer, and the
/// gateway then serves as its mode says.
pub(super) const READY_WITHIN: Duration = Duration::from_secs(10);
/// How long a node may take to end once it was asked to, before it counts as hanging: twice what it promises.
pub(super) const NODE_ENDS_WITHIN: Duration = STOP_WITHIN.saturating_mul(2);
/// The pause between two tries of something that is about to succeed, which is too short for a person to notice.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The pause before a node is started again. It doubles with each death in a row. The first is far shorter than the silence after
/// which the gateway lets calls through without a grant.
pub(super) const RESTART_PAUSE: Duration = Duration::from_millis(200);
/// How often in a row a node is started again. A cause that outlasts these, such as a failing disk, needs an operator.
pub(super) const RESTARTS_MAX: u32 = 5;
/// A node that has run for this long has recovered, so its next death is the first of a new row.
pub(super) const RECOVERED_AFTER: Duration = Duration::from_secs(60);
/// The longest name of a variable that a message repeats. Providers' keys are longer, or are not written as such names are.
pub(super) const VARIABLE_SHOWN_BYTES_MAX: usize = 31;
/// How often prices are fetched again. Tables change a few times a week.
pub(super) const PRICES_EVERY: Duration = Duration::from_secs(24 * 3600);
/// How soon they are fetched again after a failure.
pub(super) const PRICES_RETRY: Duration = Duration::from_secs(3600);
/// How often the gateway's file is compared, so that a provider that was added there soon has its prices.
pub(super) const FILE_LOOK_EVERY: Duration = Duration::from_secs(2);

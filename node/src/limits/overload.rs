//! Bounds of a node that is short of processor time.

use std::time::Duration;

/// The lag of an event loop above which the node is behind. An ask passes the loop about four times, and so just meets
/// the longest default reply window.
pub const LAG_TARGET: Duration = Duration::from_millis(50);
/// How long a node must stay behind before it limits its asks, so that it serves a burst and the backlog of a pause. It
/// is also the time between two adjustments of the limit.
pub const OVERLOAD_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two samples of the lag on a node that is busy or behind: several in each [`OVERLOAD_INTERVAL`].
pub const LAG_SAMPLE_EVERY: Duration = Duration::from_millis(10);
/// The time between two samples of the lag on any other node, which its heartbeats wake as often.
pub const LAG_SAMPLE_IDLE_EVERY: Duration = Duration::from_millis(100);
/// The lowest limit on the asks in flight, unless the lag is severe. With fewer, most of a node's time would go to its log
/// entries instead of the asks in them.
pub const ASKS_IN_FLIGHT_LOW: usize = 64;
/// A lag that the pauses of a CPU limit do not explain, and with which most grants would come too late.
pub const LAG_SEVERE: Duration = Duration::from_millis(150);
/// The limit while the lag is severe.
pub const ASKS_IN_FLIGHT_MIN: usize = 8;
/// The asks of other nodes have a limit of their own, which is this many times as high: each costs less, and a node has
/// already worked on it.
pub const FORWARDED_ASKS_FACTOR: usize = 2;
/// Calls that have a place in the queue or a grant to replace are shed only at this many times a limit, or this many times
/// [`ASKS_IN_FLIGHT_LOW`] if that is more.
pub const UNDER_WAY_FACTOR: usize = 2;
/// Asks that a node keeps in flight to a leader that refuses them: enough to notice that it has room again.
pub const LEADER_LIMIT_MIN: usize = 4;
/// Intervals in a row without lag or refusals after which a limit is lifted: longer than most pauses of its callers.
pub const CALM_INTERVALS: u32 = 10;
/// The shortest pause that a shed caller is told: about the time in which the asks in flight are answered.
pub const SHED_PAUSE_MIN: Duration = Duration::from_millis(50);
/// The number of different pauses, each twice the one before. The longest is far below the time for which a place is kept.
pub const SHED_PAUSES: usize = 6;
/// The longest time between the returns of two clients that were refused. A node that is slower than that hardly keeps its lease.
pub const RETURN_EVERY_MAX: Duration = Duration::from_millis(40);
/// The longest pause that a client in a crowd is told. It may have to wait for that long although the overload is over.
pub const RETURN_WITHIN: Duration = Duration::from_secs(15);
/// The reply window of an ask is at least this many times the usual lag. The ask passes the loop about four times, its entry
/// passes those of other nodes, and the lag varies.
pub const WINDOW_PER_LAG: u32 = 16;
/// The shortest reply window at a node that is short of processor time: the longest that clients wait for an answer by default.
pub const SLOW_REPLY_WINDOW: Duration = Duration::from_secs(2);
/// The most that a node allows for its answer to a proxy to leave. The other half of [`SLOW_REPLY_WINDOW`] is for the decision.
pub const ANSWER_DELAY_MAX: Duration = Duration::from_secs(1);
/// An HTTP client gets a time to return with each refusal while it has at most so many asks under way. One that has more is no
/// crowd, and would use up the times of all others.
pub const RETURNS_PER_CLIENT_MAX: u32 = 8;
/// The least time between two warnings that a node sheds.
pub const OVERLOAD_WARNING_EVERY: Duration = Duration::from_secs(10);
/// Requests that begin at a time on an overloaded thread. Raft waits behind them for a few milliseconds, even on a small share of
/// a core.
pub const CALLERS_PER_TURN: usize = 8;
/// Connections that a node accepts before it serves everything else that is ready. Each costs as much as dozens of calls.
pub const ACCEPTS_PER_TURN: u32 = 32;

//! Bounds of the reads that add up the history, the shares and the spend of all nodes.

use super::ANSWER_BYTES_MAX;
use std::time::Duration;
use weir_history::limits::SPEND_ROWS_BYTES_MAX;

/// Seconds without a record that are no gap yet. The nodes' clocks and their looks at who leads differ by so
/// much at a handover.
pub const HISTORY_JITTER_S: u64 = 2;
/// How long a read waits for a node that has missed the last gossip: enough for one that has just come back nearby.
pub const HISTORY_SILENT_WITHIN: Duration = Duration::from_millis(250);

/// Tenants in an answer with shares, unless the request says otherwise ...
pub const SHARES_TOP_DEFAULT: usize = 10;
/// ... and at most.
pub const SHARES_TOP_MAX: usize = 100;

/// Days in a request for spend: this month and the same of last year.
pub const SPEND_DAYS_MAX: u32 = 400;
/// Rows in a page of spend, unless the request says otherwise ...
pub const SPEND_PAGE_DEFAULT: usize = 50;
/// ... and at most.
pub const SPEND_PAGE_MAX: usize = 1_000;

/// How long a recent answer is kept for each stored row that it took to read: about a hundred times what the row has
/// cost ...
pub const RECENT_FOR_ROW: Duration = Duration::from_micros(400);
/// ... and at most.
pub const RECENT_FOR_MAX: Duration = Duration::from_secs(60);
/// Answers of each kind that are made at once, at most. One may hold 100 MB, but a distant node must not make all wait in turn.
pub const RECENT_MADE_AT_ONCE: usize = 4;
/// Recent answers that are kept of each kind: a few for each of ten consoles.
pub const RECENT_ANSWERS_MAX: usize = 64;

const _: () = assert!(SPEND_ROWS_BYTES_MAX < ANSWER_BYTES_MAX);

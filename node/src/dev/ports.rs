//! Chooses the ports of a cluster's nodes.
//!
//! A node that is restarted needs its ports again. The system would meanwhile give one that it had chosen itself to any program
//! that connects somewhere, so free ports are looked for below the range from which it chooses.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use weir_config::Member;

/// Distance between the ports of consecutive nodes, if the first is given.
const PORTS_PER_NODE: u16 = 10;
/// Ends where Linux begins to choose by default; other systems begin higher.
const UNASSIGNED: Range<u32> = 28_500..32_766;
/// Sets of a client, a peer and an admin port in that range.
const SETS: u32 = (UNASSIGNED.end - UNASSIGNED.start) / 3;

/// The highest `base_port` of [`ClusterOptions`](super::ClusterOptions) at which so many nodes, edge nodes included, have all
/// their ports.
pub fn base_port_max(nodes: usize) -> u16 {
    let last = u16::try_from(nodes.saturating_sub(1)).unwrap_or(u16::MAX);
    // The admin port of a node is two above its first.
    (u16::MAX - 2).saturating_sub(last.saturating_mul(PORTS_PER_NODE))
}

/// The addresses to try for the node with this number, from 0, until all three are free. With a `base_port` there is no choice.
pub(super) fn candidates(base_port: Option<u16>, number: u16) -> impl Iterator<Item = Member> {
    let given = base_port.map(|base| base.saturating_add(number.saturating_mul(PORTS_PER_NODE)));
    let count = if given.is_some() { 1 } else { SETS };
    (0..count).map(move |_| {
        let first = given.unwrap_or_else(next_unassigned);
        let address = |offset| format!("127.0.0.1:{}", first.saturating_add(offset));
        Member {
            client: address(0),
            peer: address(1),
            admin: address(2),
        }
    })
}

/// Goes round the range, so that the ports of a stopped node come up again as late as possible. Each process begins elsewhere.
fn next_unassigned() -> u16 {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let start = std::process::id().wrapping_mul(0x9e37_79b1) >> 16;
    let set = start.wrapping_add(TAKEN.fetch_add(1, Ordering::Relaxed)) % SETS;
    u16::try_from(UNASSIGNED.start + 3 * set).unwrap_or(u16::MAX)
}

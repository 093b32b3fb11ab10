//! Prints the time to the first answer after a change of the leader, and fails if it misses its target:
//! `cargo build --profile dist && cargo bench -p weir-chaos --bench failover`. `WEIR_BIN` names another program.

use std::time::Duration;
use weir_chaos::failover::{Change, measure};
use weir_chaos::optimized_program;
use weir_kit::stats::percentile;

/// Each change, how often it is made, and the target for its 99th percentile.
const RUNS: [(Change, usize, Option<Duration>); 3] = [
    (Change::Transfer, 50, Some(Duration::from_millis(50))),
    (Change::Kill, 50, Some(Duration::from_millis(1_500))),
    (Change::Freeze, 10, None),
];

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    println!("| change | times | least | median | p90 | p99 |\n|---|--:|--:|--:|--:|--:|");
    let mut missed = Vec::new();
    for (change, times, target) in RUNS {
        let gaps = measure(&optimized_program(), change, times).await?;
        let cells =
            [0, 50, 90, 99].map(|at| format!("{} ms", percentile(gaps.clone(), at).as_millis()));
        println!("| {change:?} | {times} | {} |", cells.join(" | "));
        let target = target.filter(|target| percentile(gaps, 99) > *target);
        missed.extend(target.map(|target| (change, target)));
    }
    anyhow::ensure!(missed.is_empty(), "missed: {missed:?}");
    Ok(())
}
